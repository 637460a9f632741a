// Volumes and their attachments.

import { useQuery } from "../lib/address";
import * as choices from "../lib/choices";
import { gib, option, quoted } from "../lib/format";
import { compute, post, remove, volume } from "../lib/http";
import { useGet } from "../lib/load";
import type { Volume } from "../lib/openstack";
import { isOperator, mayChange } from "../lib/session";
import { type Job, JobButton, JobMenu } from "../parts/jobs";
import { Page, When } from "../parts/page";
import { type Column, Paged, pageAfter, Search } from "../parts/table";
import { Ago, Name, State } from "../parts/values";

const create: Job = {
  label: "New volume",
  fields: [
    { name: "name", label: "Name" },
    { name: "size", label: "Size in GiB", kind: "number", initial: "10" },
  ],
  command: ({ name, size }) => `openstack volume create${option("size", size)} -- ${quoted(name || "NAME")}`,
  run: ({ name = "", size }) => post(volume("volumes"), { volume: { name: name.trim(), size: Number(size) } }),
  done: "The volume is created.",
};

function jobsOf({ id, name, status, size, attachments: [attachment] }: Volume): (Job | false)[] {
  const [subject, isFree] = [name || id, status === "available"];
  return [
    isFree && {
      label: "Attach",
      subject,
      fields: [{ name: "server", label: "Server", choices: choices.servers }],
      command: ({ server }) => `openstack server add volume ${server} ${id}`,
      run: ({ server }) =>
        post(compute(`servers/${server}/os-volume_attachments`), { volumeAttachment: { volumeId: id } }),
      done: `${subject} is being attached.`,
    },
    (isFree || status === "in-use") && {
      label: "Extend",
      subject,
      fields: [
        {
          name: "size",
          label: "New size in GiB",
          kind: "number",
          initial: `${size * 2}`,
          hint: `Currently ${gib(size)}. A volume cannot shrink.`,
        },
      ],
      command: (values) => `openstack volume set${option("size", values.size)} ${id}`,
      run: (values) => post(volume(`volumes/${id}/action`), { "os-extend": { new_size: Number(values.size) } }),
      done: `${subject} is being extended.`,
    },
    attachment
      ? {
          label: "Detach",
          subject,
          warning: "Unmount it in the server first, or recent writes may be lost.",
          command: () => `openstack server remove volume ${attachment.server_id} ${id}`,
          run: () => remove(compute(`servers/${attachment.server_id}/os-volume_attachments/${id}`)),
          done: `${subject} is being detached.`,
        }
      : {
          label: "Delete",
          subject,
          warning: "All data on this volume will be permanently deleted.",
          command: () => `openstack volume delete ${id}`,
          run: () => remove(volume(`volumes/${id}`)),
          done: `${subject} is being deleted.`,
        },
  ];
}

/** The columns for all volumes, or for those of one server. */
export const volumeColumns = (server?: string): (Column<Volume> | false)[] => [
  { name: "Name", kind: "name", cell: ({ id, name }) => <bdi>{name || id}</bdi> },
  { name: "State", cell: (it) => <State state={it.status} /> },
  server
    ? { name: "Device", kind: "wide", cell: (it) => <code>{it.attachments[0]?.device}</code> }
    : { name: "Server", kind: "wide", cell: ({ attachments: [it] }) => it && <Name kind="server" id={it.server_id} /> },
  !server &&
    isOperator() && {
      name: "Project",
      kind: "wider",
      cell: (it) => <Name kind="project" id={it["os-vol-tenant-attr:tenant_id"]} />,
    },
  { name: "Size", kind: "number", cell: (it) => gib(it.size) },
  { name: "Age", kind: "number wide", cell: (it) => <Ago at={it.created_at} bare /> },
  mayChange() && {
    name: "Actions",
    kind: "tools",
    cell: (it) => <JobMenu jobs={jobsOf(it)} subject={it.name || it.id} look="quiet" />,
  },
];

export function Volumes() {
  const [{ q = "", after }] = useQuery();
  const path = volume("volumes/detail", { ...pageAfter(after), "name~": q.trim(), all_tenants: isOperator() });
  const loaded = useGet<{ volumes: Volume[] }>(path, ["volume", "attachment of a volume", "server"]);
  const empty = q
    ? "No volume matches this search."
    : "There are no volumes yet. A volume is a disk that outlives its server.";
  return (
    <Page
      title="Volumes"
      command={`openstack volume list${isOperator() ? " --all-projects" : ""}`}
      actions={mayChange() && <JobButton job={create} look="primary" />}
    >
      <div class="card">
        <search>
          <Search label="Name" />
        </search>
        <When loaded={loaded}>
          {({ volumes }) => (
            <Paged
              label="Volumes"
              rows={volumes}
              id={(it) => it.id}
              queryKey={loaded.key}
              columns={volumeColumns()}
              empty={empty}
            />
          )}
        </When>
      </div>
    </Page>
  );
}
