// Company logins: identity providers, directories, and the holders of the operator role.

import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { JobButton } from "../parts/jobs";
import { Page, When } from "../parts/page";
import { TOPICS } from "./logins/common";
import { type Directory, DirectoryCard, newDirectory } from "./logins/directories";
import { Operators } from "./logins/operators";
import { newProvider, type Provider, ProviderCard } from "./logins/providers";

export function Logins() {
  const sso = useGet<{ providers: Provider[] }>(cell("sso"), TOPICS);
  const ldap = useGet<{ directories: Directory[] }>(cell("ldap"), TOPICS);
  const providers = sso.value?.providers ?? [];
  const names = [...providers, ...(ldap.value?.directories ?? [])].map((it) => it.name);
  const actions = (
    <>
      <JobButton job={newProvider(names)} />
      <JobButton job={newDirectory(names)} />
    </>
  );
  return (
    <Page title="Logins" actions={actions} command={"mainstay sso list\nmainstay ldap list\nmainstay operator list"}>
      {sso.value && ldap.value && !names.length && (
        <p class="note">
          Only local users can log in. Company accounts need an OpenID Connect provider or an LDAP directory.
        </p>
      )}
      <When loaded={sso}>{() => providers.map((it) => <ProviderCard key={it.name} provider={it} />)}</When>
      <When loaded={ldap}>
        {({ directories }) => directories.map((it) => <DirectoryCard key={it.name} directory={it} />)}
      </When>
      <Operators providers={providers.map((it) => it.name)} />
    </Page>
  );
}
