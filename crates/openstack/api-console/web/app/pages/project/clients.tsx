// The configuration of OpenStack clients, for each way to log in.

import { type OwnAccount, useAccount } from "../../lib/account";
import { download, fetchFile } from "../../lib/download";
import { me } from "../../lib/session";
import { notifyError } from "../../parts/jobs";
import { Section, When } from "../../parts/page";

const AUTHORITY = "mainstay.crt";

interface ClientLogin {
  /** The keystoneauth plugin. */
  type: string;
  auth: object;
  /** The CA certificates of the identity provider. */
  ca?: string;
}

/** Values are written as JSON, which is valid YAML. */
function saveClouds({ type, auth }: ClientLogin): void {
  const lines = (values: object, indent: string) =>
    Object.entries(values)
      .map(([name, value]) => `${indent}${name}: ${JSON.stringify(value)}\n`)
      .join("");
  const cloud = lines({ auth_type: type, region_name: me().region, interface: "public", cacert: AUTHORITY }, "    ");
  const login = lines({ auth_url: `${me().public_url}/identity/v3`, ...auth }, "      ");
  download("clouds.yaml", `clouds:\n  mainstay:\n${cloud}    auth:\n${login}`, "application/yaml");
}

/** A client verifies the provider with the same file as the cell. */
async function saveCertificates({ ca }: ClientLogin): Promise<void> {
  const own = await (await fetchFile("/console/authority.crt")).text();
  download(AUTHORITY, ca ? `${own}\n${ca}\n` : own, "application/x-pem-file");
}

export const Downloads = (login: ClientLogin) => (
  <div class="actions start">
    <button type="button" onClick={() => saveClouds(login)}>
      Download clouds.yaml
    </button>
    <button type="button" onClick={() => saveCertificates(login).catch(notifyError)}>
      Download certificate
    </button>
  </div>
);

/** `undefined`: only an application credential works. */
function chooseLogin({
  source,
  provider,
  has_second_factor,
}: OwnAccount): (ClientLogin & { advice: string }) | undefined {
  const { user, project, roles } = me();
  const scope = roles.length > 0 && { project_id: project?.id };
  // A client's secret is never given to users.
  if (provider?.client && !provider.client.needs_secret && !provider.client.needs_browser) {
    const { client } = provider;
    const ca = client.ca_certificates;
    const auth = {
      identity_provider: provider.id,
      protocol: provider.protocol,
      discovery_endpoint: client.discovery_url,
      client_id: client.id,
      openid_scope: client.scope,
      ...(client.needs_id_token && { access_token_type: "id_token" }),
      ...scope,
    };
    const trust = ca ? "" : ` Append your system's CA bundle to ${AUTHORITY}, so that it trusts the provider.`;
    return {
      type: "v3oidcdeviceauthz",
      auth,
      ca,
      advice: `The client prints a URL at which you log in. It needs keystoneauth ${client.keystoneauth}.${trust}`,
    };
  }
  // The client reads a passcode only from the file, where it is obsolete after one use.
  if (source === "federation" || has_second_factor) return undefined;
  const auth = { username: user.name, user_domain_name: user.domain, ...scope };
  return {
    type: "password",
    auth,
    advice: "The client asks for your password. Terraform and Ansible read the same file.",
  };
}

function Instructions({ account }: { account: OwnAccount }) {
  const login = chooseLogin(account);
  if (!login)
    return (
      <p>
        {account.has_second_factor
          ? "Your password works only with a passcode."
          : "You have no password in this cloud."}{" "}
        <strong>New credential</strong> gives you a <code>clouds.yaml</code> for the <code>openstack</code> client,
        Terraform and Ansible.
      </p>
    );
  return (
    <>
      <p>
        Put both files into one directory, and run <code>openstack --os-cloud mainstay server list</code> there.{" "}
        {login.advice}
      </p>
      <Downloads {...login} />
    </>
  );
}

export function ClientConfiguration() {
  const loaded = useAccount();
  return (
    <Section title="Client configuration">
      <When loaded={loaded}>{(account) => <Instructions account={account} />}</When>
      {loaded.value?.source === "federation" && (
        <small>
          Your application credentials stop working when your last login at the identity provider is too old. A new
          login restores them.
        </small>
      )}
    </Section>
  );
}
