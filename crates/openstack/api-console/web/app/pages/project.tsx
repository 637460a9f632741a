// The project: quota, members and client configuration.

import { download } from "../lib/download";
import { quoted } from "../lib/format";
import { compute, identity, post, remove } from "../lib/http";
import { useGet } from "../lib/load";
import type { KeyPair, NamedResource } from "../lib/openstack";
import { me } from "../lib/session";
import { type Job, JobButton } from "../parts/jobs";
import { LocalList } from "../parts/list";
import { Page, Section, When } from "../parts/page";
import { Meters, useQuota } from "../parts/quota";

const AUTHORITY = "mainstay.crt";

/** Values are written as JSON, which is always valid YAML. */
function saveClouds(auth: Record<string, string>, kind: string): void {
  const { public_url, region } = me();
  const lines = (values: object, indent: string) =>
    Object.entries(values)
      .map(([name, value]) => `${indent}${name}: ${JSON.stringify(value)}\n`)
      .join("");
  const text = `clouds:\n  mainstay:\n${lines({ auth_type: kind, region_name: region, interface: "public", cacert: AUTHORITY }, "    ")}    auth:\n${lines({ auth_url: `${public_url}/identity/v3`, ...auth }, "      ")}`;
  download("clouds.yaml", text, "application/yaml");
}

const withPassword: Job = {
  label: "clouds.yaml",
  anyRole: true,
  command: () => "openstack configuration show",
  run: async () =>
    saveClouds(
      { username: me().user.name, user_domain_name: me().user.domain, project_id: me().project?.id ?? "" },
      "password",
    ),
  done: "The client will ask for your password.",
};

const withCredential: Job = {
  label: "clouds.yaml with a secret",
  anyRole: true,
  fields: [
    {
      name: "name",
      label: "Credential name",
      hint: "For scripts. It has your roles in this project until you delete it, and is in this file only.",
    },
  ],
  command: ({ name }) => `openstack application credential create -- ${quoted(name || "NAME")}`,
  async run({ name = "" }) {
    const path = identity(`users/${me().user.id}/application_credentials`);
    const { application_credential: created } = await post<{ application_credential: { id: string; secret: string } }>(
      path,
      { application_credential: { name: name.trim() } },
    );
    saveClouds(
      { application_credential_id: created.id, application_credential_secret: created.secret },
      "v3applicationcredential",
    );
  },
  done: "Keep the file where only you can read it.",
};

const addKey: Job = {
  label: "Add key",
  anyRole: true,
  fields: [
    { name: "name", label: "Name" },
    { name: "key", label: "Public key", kind: "lines", hint: "The content of a file like ~/.ssh/id_ed25519.pub." },
  ],
  command: ({ name }) => `openstack keypair create --public-key ~/.ssh/id_ed25519.pub -- ${quoted(name || "NAME")}`,
  run: ({ name = "", key = "" }) =>
    post(compute("os-keypairs"), { keypair: { name: name.trim(), public_key: key.trim() } }),
  done: "The key is added.",
};

const removeKey = ({ name }: KeyPair): Job => ({
  label: "Remove",
  anyRole: true,
  removes: true,
  warning: "Existing servers keep this key. New servers cannot use it.",
  command: () => `openstack keypair delete -- ${quoted(name)}`,
  run: () => remove(compute(`os-keypairs/${encodeURIComponent(name)}`)),
  done: "The key is removed.",
});

function Members() {
  const { project, user, roles } = me();
  const path = identity("role_assignments", { "scope.project.id": project?.id, include_names: true, effective: true });
  const loaded = useGet<{ role_assignments: { user: NamedResource; role: NamedResource }[] }>(path, [
    "role assignment",
    "membership",
    "user",
  ]);
  const isHidden = loaded.error?.status === 403;
  const members = new Map(isHidden ? [[user.id, { ...user, roles: new Set(roles) }]] : []) as Map<
    string,
    NamedResource & { roles: Set<string> }
  >;
  for (const { user: member, role } of loaded.value?.role_assignments ?? []) {
    members.set(member.id, { ...member, roles: (members.get(member.id)?.roles ?? new Set<string>()).add(role.name) });
  }
  return (
    <LocalList
      title="Members"
      loaded={isHidden ? undefined : loaded}
      rows={isHidden || loaded.value ? [...members.values()] : undefined}
      empty="This project has no members."
      columns={[
        { name: "User", kind: "name", sort: "name", cell: (it) => <bdi>{it.name}</bdi> },
        { name: "Roles", kind: "text", cell: (it) => <bdi>{[...it.roles].sort().join(", ")}</bdi> },
      ]}
    >
      {isHidden && <small>Only administrators can list the other members.</small>}
    </LocalList>
  );
}

export function Project() {
  const [{ project, is_credential }, quota] = [me(), useQuota()];
  const keys = useGet<{ keypairs: { keypair: KeyPair }[] }>(compute("os-keypairs"), ["key pair"]);
  return (
    <Page
      title={project?.name ?? "Project"}
      beside={<code>{project?.id}</code>}
      command="openstack quota show --usage; openstack keypair list"
    >
      <Section title="Quota and usage">
        <When loaded={quota}>{(it) => <Meters amounts={Object.values(it)} />}</When>
      </Section>
      <div class="halves">
        <Members />
        <LocalList
          title="SSH keys"
          noun="key"
          loaded={keys}
          rows={keys.value?.keypairs.map((it) => it.keypair)}
          id={(it) => it.name}
          create={addKey}
          jobs={(it) => [removeKey(it)]}
          empty="Add a key to log in to new servers."
          columns={[
            {
              name: "Name",
              kind: "name",
              sort: "name",
              cell: (it) => (
                <>
                  <bdi>{it.name}</bdi>
                  <small class="line">
                    <code>{it.fingerprint}</code>
                  </small>
                </>
              ),
            },
          ]}
        />
      </div>
      <Section title="Client configuration">
        <p>
          Put <code>clouds.yaml</code> and the certificate into one directory, and run{" "}
          <code>openstack --os-cloud mainstay server list</code> there. Terraform and Ansible read the same file.
        </p>
        <div class="actions start">
          <JobButton job={withPassword} />
          {!is_credential && <JobButton job={withCredential} />}
          <a class="button" href="/console/authority.crt" download={AUTHORITY}>
            Certificate
          </a>
        </div>
      </Section>
    </Page>
  );
}
