// All flavors, and the page of one with its extra specs and the projects that may use it.

import { amountError, parseAmount, type SizeUnit } from "../lib/amounts";
import { cli, gib, mib, number } from "../lib/format";
import { post, remove } from "../lib/http";
import { apiPath, createResource, linkTo } from "../lib/kinds";
import { useGet } from "../lib/load";
import { cachedName } from "../lib/names";
import type { Flavor } from "../lib/openstack";
import type { RouteProps } from "../lib/sections";
import { nameColumn } from "../parts/columns";
import { Detail } from "../parts/detail";
import type { Field, Values } from "../parts/fields";
import { type Job, notifyError, type Offers } from "../parts/jobs";
import { ListPage, LocalList } from "../parts/list";
import { Facts, Section } from "../parts/page";
import { NAME, update } from "../parts/standard-jobs";
import { Name } from "../parts/values";
import { accountField, DESCRIPTION, erasure, unselected } from "./identity/common";

const PUBLIC = "os-flavor-access:is_public";

interface FullFlavor extends Flavor {
  [PUBLIC]: boolean;
  "OS-FLV-EXT-DATA:ephemeral": number;
  swap: number;
  description: string | null;
  extra_specs: Record<string, string>;
}

const visibility = (it: FullFlavor) => (it[PUBLIC] ? "Public" : "Private");
const rootDisk = (it: Flavor) => (it.disk ? gib(it.disk) : "Image size");

const sizeField = (name: string, label: string, unit: SizeUnit, initial: string, hint: string): Field => ({
  name,
  label,
  initial,
  hint,
  validate: (text) => amountError(text, parseAmount(text, unit), unit),
});
const sizes = ({ vcpus, ram = "", disk = "" }: Values) => ({
  vcpus: Number(vcpus),
  ram: parseAmount(ram, "m"),
  disk: parseAmount(disk, "g"),
});

const changeAccess = (id: string, verb: "add" | "remove", tenant: string | undefined) =>
  post(`${apiPath("flavor", id)}/action`, { [`${verb}TenantAccess`]: { tenant } });

const newFlavor: Job = {
  label: "New flavor",
  fields: [
    NAME,
    { name: "vcpus", label: "vCPUs", kind: "number", initial: "2" },
    sizeField("ram", "Memory", "m", "4 GiB", "Such as 512 MiB or 4 GiB."),
    sizeField("disk", "Root disk", "g", "20 GiB", "With 0, it is as large as the image."),
    {
      name: "visibility",
      label: "Visibility",
      choices: { public: "Public: all projects", private: "Private: chosen projects" },
    },
    { ...accountField("project", "Project"), optional: true, when: (values) => values.visibility === "private" },
  ],
  command: (values) =>
    cli(
      "flavor create",
      { ...sizes(values), private: values.visibility === "private", project: values.project },
      values.name,
    ),
  async run(values) {
    const { name, project } = values;
    const flavor = await createResource("flavor", {
      name,
      ...sizes(values),
      [PUBLIC]: values.visibility !== "private",
    });
    // The flavor exists now, and its page offers this step again.
    if (project) await changeAccess(flavor.id, "add", project).catch(notifyError);
    return flavor;
  },
  done: "Flavor created.",
  next: ({ id }: Flavor) => linkTo("flavor", id),
};

const jobs = (it: FullFlavor): Offers => [
  update("flavor", it, "Edit", [
    { ...DESCRIPTION, initial: it.description ?? "", hint: "Its name and sizes cannot change." },
  ]),
  erasure("flavor", it, "Existing servers keep their size. New servers cannot use the flavor."),
];

export const Flavors = () => (
  <ListPage<FullFlavor>
    kind="flavor"
    query={{ is_public: "none" }}
    command="openstack flavor list --all"
    create={newFlavor}
    jobs={jobs}
    empty="A flavor is a size of server. Servers cannot be created without one."
    columns={[
      nameColumn("flavor"),
      { name: "vCPUs", kind: "number", sort: "vcpus", cell: (it) => number(it.vcpus) },
      { name: "Memory", kind: "number", sort: "memory_mb", cell: (it) => mib(it.ram) },
      { name: "Root disk", kind: "number wide", sort: "root_gb", cell: rootDisk },
      { name: "Visibility", kind: "wide", sort: "is_public", cell: visibility },
      { name: "Extra specs", kind: "number wider", cell: (it) => Object.keys(it.extra_specs).length || "–" },
    ]}
  />
);

function ExtraSpecs({ flavor: { id, extra_specs } }: { flavor: FullFlavor }) {
  const path = `${apiPath("flavor", id)}/os-extra_specs`;
  const setting = (known?: string): Job => ({
    label: known ? "Edit" : "Add extra spec",
    fields: [
      !known && { name: "key", label: "Key", placeholder: "hw:cpu_policy" },
      {
        name: "value",
        label: "Value",
        initial: known && extra_specs[known],
        hint: "Existing servers are not changed.",
      },
    ],
    command: ({ key = known, value }) => cli("flavor set", { property: `${key}=${value}` }, id),
    run: ({ key = known, value }) => post(path, { extra_specs: { [`${key}`]: value } }),
    done: "Extra spec saved.",
  });
  const removal = (key: string): Job => ({
    label: "Remove",
    warning: "Existing servers are not changed.",
    removes: true,
    command: () => cli("flavor unset", { property: key }, id),
    run: () => remove(`${path}/${encodeURIComponent(key)}`),
    done: "Extra spec removed.",
  });
  return (
    <LocalList
      title="Extra specs"
      noun="extra spec"
      rows={Object.entries(extra_specs).map(([name, value]) => ({ name, value }))}
      create={setting()}
      jobs={({ name }) => [setting(name), removal(name)]}
      empty="Extra specs request dedicated CPUs, huge pages, devices or certain nodes."
      columns={[
        nameColumn(undefined, { name: "Key" }),
        { name: "Value", kind: "text", sort: "value", cell: (it) => <bdi>{it.value}</bdi> },
      ]}
    />
  );
}

function Access({ id }: { id: string }) {
  const loaded = useGet<{ flavor_access: { tenant_id: string }[] }>(`${apiPath("flavor", id)}/os-flavor-access`, [
    "flavor",
  ]);
  return (
    <LocalList
      title="Project access"
      noun="project"
      rows={loaded.value?.flavor_access.map((it) => ({ id: it.tenant_id }))}
      loaded={loaded}
      name={(it) => cachedName("project", it.id) ?? it.id}
      search={false}
      empty="No project can use this flavor yet."
      create={{
        label: "Add project",
        fields: [unselected(accountField("project", "Project"))],
        command: ({ project }) => cli("flavor set", { project: project || "PROJECT" }, id),
        run: ({ project }) => changeAccess(id, "add", project),
        done: "Project added.",
      }}
      jobs={({ id: project }) => [
        {
          label: "Remove",
          warning: "Existing servers keep their size. The project's new servers cannot use the flavor.",
          removes: true,
          command: () => cli("flavor unset", { project }, id),
          run: () => changeAccess(id, "remove", project),
          done: "Project removed.",
        },
      ]}
      columns={[{ name: "Project", kind: "name", cell: (it) => <Name kind="project" id={it.id} /> }]}
    />
  );
}

export const FlavorPage = ({ id }: RouteProps) => (
  <Detail<FullFlavor> kind="flavor" id={id} jobs={jobs}>
    {(it) => (
      <>
        <Section title="Details">
          <Facts
            facts={{
              Description: it.description,
              vCPUs: it.vcpus,
              Memory: mib(it.ram),
              "Root disk": rootDisk(it),
              "Ephemeral disk": it["OS-FLV-EXT-DATA:ephemeral"] > 0 && gib(it["OS-FLV-EXT-DATA:ephemeral"]),
              Swap: it.swap > 0 && mib(it.swap),
              Visibility: visibility(it),
              ID: <code>{it.id}</code>,
            }}
          />
        </Section>
        <ExtraSpecs flavor={it} />
        {!it[PUBLIC] && <Access id={it.id} />}
      </>
    )}
  </Detail>
);
