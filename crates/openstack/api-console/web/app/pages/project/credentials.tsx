// API access: application credentials, and the configuration of clients.

import { download } from "../../lib/download";
import { cli, micros, nameList } from "../../lib/format";
import { identity, post, remove } from "../../lib/http";
import { useGet } from "../../lib/load";
import type { NamedResource } from "../../lib/openstack";
import { me } from "../../lib/session";
import { nameColumn } from "../../parts/columns";
import { valuesOf } from "../../parts/fields";
import type { Job } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { Copyable, Section } from "../../parts/page";
import { NAME } from "../../parts/standard-jobs";
import { State } from "../../parts/values";

const AUTHORITY = "mainstay.crt";

interface Credential extends NamedResource {
  project_id: string;
  roles: NamedResource[];
  expires_at: string | null;
  secret: string;
}

const path = (rest = "") => identity(`users/${me().user.id}/application_credentials${rest}`);

/** Values are written as JSON, which is valid YAML. */
function saveClouds(auth_type: string, auth: object): void {
  const lines = (values: object, indent: string) =>
    Object.entries(values)
      .map(([name, value]) => `${indent}${name}: ${JSON.stringify(value)}\n`)
      .join("");
  const cloud = lines({ auth_type, region_name: me().region, interface: "public", cacert: AUTHORITY }, "    ");
  const login = lines({ auth_url: `${me().public_url}/identity/v3`, ...auth }, "      ");
  download("clouds.yaml", `clouds:\n  mainstay:\n${cloud}    auth:\n${login}`, "application/yaml");
}

const Downloads = ({ type, auth }: { type: string; auth: object }) => (
  <div class="actions start">
    <button type="button" onClick={() => saveClouds(type, auth)}>
      Download clouds.yaml
    </button>
    <a class="button" href="/console/authority.crt" download={AUTHORITY}>
      Download certificate
    </a>
  </div>
);

const endOf = (day: string | undefined) => (day ? `${day}T23:59:59` : null);

const newCredential = (): Job => ({
  label: "New credential",
  anyRole: true,
  fields: [
    NAME,
    {
      name: "expires",
      label: "Expires",
      kind: "date",
      optional: true,
      min: new Date().toISOString().slice(0, 10),
      max: "9999-12-31",
      hint: "At the end of this day in UTC. Without a date it does not expire.",
    },
    {
      name: "roles",
      label: "Roles",
      multiple: true,
      choices: Object.fromEntries(me().roles.map((it) => [it, it])),
      initial: me().roles.join("\n"),
    },
  ],
  command: ({ name, expires, roles }) =>
    cli("application credential create", { expiration: endOf(expires), role: valuesOf(roles) }, name),
  async run({ name, expires, roles }) {
    const wanted = { name, expires_at: endOf(expires), roles: valuesOf(roles).map((name) => ({ name })) };
    const reply = await post<{ application_credential: Credential }>(path(), { application_credential: wanted });
    const { id, secret } = reply.application_credential;
    return (
      <>
        <p class="note warn">
          {secret
            ? "Save the secret now. It cannot be shown again."
            : "The response with the secret was lost. Delete this credential, and create another."}
        </p>
        <Copyable label="ID" text={id} />
        {secret && <Copyable label="Secret" text={secret} />}
        {secret && (
          <Downloads
            type="v3applicationcredential"
            auth={{ application_credential_id: id, application_credential_secret: secret }}
          />
        )}
      </>
    );
  },
  done: "Credential created.",
});

const deleteCredential = ({ id }: Credential): Job => ({
  label: "Delete",
  anyRole: true,
  removes: true,
  warning: "Programs that use the credential lose access immediately.",
  command: () => cli("application credential delete", {}, id),
  run: () => remove(path(`/${id}`)),
  done: "Credential deleted.",
});

function expiry({ expires_at: at }: Credential) {
  if (!at) return "Never";
  return micros(at) < Date.now() * 1000 ? <State state="expired" tone="bad" /> : at.slice(0, 10);
}

export function Credentials() {
  const { user, project, is_credential } = me();
  const loaded = useGet<{ application_credentials: Credential[] }>(path(), ["application credential"]);
  return (
    <>
      <LocalList<Credential>
        title="Application credentials"
        noun="credential"
        loaded={loaded}
        rows={loaded.value?.application_credentials.filter((it) => it.project_id === project?.id)}
        create={!is_credential && newCredential()}
        jobs={(it) => [!is_credential && deleteCredential(it)]}
        empty="There are no credentials yet. A credential lets a program use this project without your password."
        columns={[
          nameColumn(),
          { name: "ID", kind: "wider", cell: (it) => <code>{it.id}</code> },
          { name: "Roles", kind: "wide", cell: (it) => <bdi>{nameList(it.roles.map((role) => role.name))}</bdi> },
          { name: "Expires", sort: (it) => it.expires_at ?? "never", cell: expiry },
        ]}
      />
      <Section title="Client configuration">
        <p>
          Put both files into one directory, and run <code>openstack --os-cloud mainstay server list</code> there. The
          client asks for your password. Terraform and Ansible read the same file.
        </p>
        <Downloads
          type="password"
          auth={{ username: user.name, user_domain_name: user.domain, project_id: project?.id }}
        />
      </Section>
    </>
  );
}
