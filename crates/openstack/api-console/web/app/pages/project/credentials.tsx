// API access: application credentials, and the configuration of clients.

import { cli, micros, nameList } from "../../lib/format";
import { identity, post, remove } from "../../lib/http";
import { useGet } from "../../lib/load";
import type { NamedResource } from "../../lib/openstack";
import { me } from "../../lib/session";
import { nameColumn } from "../../parts/columns";
import { valuesOf } from "../../parts/fields";
import type { Job } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { Copyable } from "../../parts/page";
import { NAME } from "../../parts/standard-jobs";
import { State } from "../../parts/values";
import { ClientConfiguration, Downloads } from "./clients";

interface Credential extends NamedResource {
  project_id: string;
  roles: NamedResource[];
  expires_at: string | null;
  secret: string;
}

const path = (rest = "") => identity(`users/${me().user.id}/application_credentials${rest}`);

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
  const { project, roles, is_credential } = me();
  const loaded = useGet<{ application_credentials: Credential[] }>(path(), ["application credential"]);
  return (
    <>
      <LocalList<Credential>
        title="Application credentials"
        noun="credential"
        loaded={loaded}
        rows={loaded.value?.application_credentials.filter((it) => it.project_id === project?.id)}
        create={!is_credential && roles.length > 0 && newCredential()}
        jobs={(it) => [!is_credential && deleteCredential(it)]}
        empty="There are no credentials yet. A credential lets a program use this project without your password."
        columns={[
          nameColumn(),
          { name: "ID", kind: "wider", cell: (it) => <code>{it.id}</code> },
          { name: "Roles", kind: "wide", cell: (it) => <bdi>{nameList(it.roles.map((role) => role.name))}</bdi> },
          { name: "Expires", sort: (it) => it.expires_at ?? "never", cell: expiry },
        ]}
      />
      <ClientConfiguration />
    </>
  );
}
