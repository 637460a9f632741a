// The quotas of any project, by service. Each form changes one service, with one request.

import { amountError, limitText, parseLimit, type SizeUnit } from "../../lib/amounts";
import { cli, gib, mib, number } from "../../lib/format";
import { balancer, compute, get, network, put, remove, volume } from "../../lib/http";
import { useFetch } from "../../lib/load";
import type { Field, Values } from "../../parts/fields";
import { type Job, JobButton } from "../../parts/jobs";
import { Section, When } from "../../parts/page";
import { Meters } from "../../parts/quota";

/** The API's name, the label, the option of the command, and the unit of a size. */
type Resource = [key: string, name: string, option: string, unit?: SizeUnit];
type Usages = Record<string, { limit: number; in_use?: number; used?: number; reserved?: number }>;

interface Service {
  title: string;
  /** The path of a project's quota, without its id. */
  path: string;
  envelope: "quota" | "quota_set";
  /** Appended to the path for the usage. */
  details: string;
  /** Its option in `openstack quota delete`. Load balancers have commands of their own. */
  option?: string;
  topics: string[];
  resources: Resource[];
}

const SERVICES: Service[] = [
  {
    title: "Compute",
    path: compute("os-quota-sets/"),
    envelope: "quota_set",
    details: "/detail",
    option: "compute",
    topics: ["quota", "default quota", "server"],
    resources: [
      ["instances", "Servers", "instances"],
      ["cores", "vCPUs", "cores"],
      ["ram", "Memory", "ram", "m"],
      ["server_groups", "Server groups", "server-groups"],
    ],
  },
  {
    title: "Volume",
    path: volume("os-quota-sets/"),
    envelope: "quota_set",
    details: "?usage=true",
    option: "volume",
    topics: ["quota", "default quota", "volume"],
    resources: [
      ["volumes", "Volumes", "volumes"],
      ["gigabytes", "Storage", "gigabytes", "g"],
      ["snapshots", "Snapshots", "snapshots"],
      ["backups", "Backups", "backups"],
      ["backup_gigabytes", "Backup storage", "backup-gigabytes", "g"],
    ],
  },
  {
    title: "Network",
    path: network("quotas/"),
    envelope: "quota",
    details: "/details",
    option: "network",
    topics: [
      "network quota",
      "default network quota",
      "network",
      "subnet",
      "port",
      "router",
      "floating IP",
      "security group",
    ],
    resources: [
      ["network", "Networks", "networks"],
      ["subnet", "Subnets", "subnets"],
      ["port", "Ports", "ports"],
      ["router", "Routers", "routers"],
      ["floatingip", "Floating IPs", "floating-ips"],
      ["security_group", "Security groups", "secgroups"],
      ["security_group_rule", "Security group rules", "secgroup-rules"],
    ],
  },
  {
    title: "Load balancer",
    path: balancer("quotas/"),
    envelope: "quota",
    details: "",
    topics: ["load balancer quota", "load balancer"],
    resources: [["loadbalancer", "Load balancers", "loadbalancer"]],
  },
];

async function load({ path, details, envelope, resources }: Service, project: string) {
  let usages = (await get<Record<string, Usages>>(path + project + details))[envelope] ?? {};
  if (!details) {
    // This API reports no usage.
    const all = await get<{ loadbalancers: [] }>(
      balancer("loadbalancers", { project_id: project, fields: "id", limit: 1000 }),
    );
    usages = { loadbalancer: { limit: Number(usages.loadbalancer), used: all.loadbalancers.length } };
  }
  return resources.map(([key, name, option, unit]) => {
    const { limit = -1, in_use = 0, used = 0, reserved = 0 } = usages[key] ?? {};
    return {
      key,
      name,
      option,
      unit,
      limit,
      used: in_use + used + reserved,
      shown: unit ? { m: mib, g: gib }[unit] : number,
    };
  });
}
type Quota = Awaited<ReturnType<typeof load>>[number];

export const loadQuotas = async (project: string) =>
  (await Promise.all(SERVICES.map((it) => load(it, project)))).flat();

const fieldOf = ({ key, name, unit, limit, used, shown }: Quota): Field => ({
  name: key,
  label: name,
  initial: limitText(limit, unit),
  validate: (text) => amountError(text, parseLimit(text, unit), unit),
  hint(values) {
    const wanted = parseLimit(values[key] ?? "", unit);
    return `${shown(used)} in use.${wanted >= 0 && wanted < used ? " A lower limit blocks growth, and deletes nothing." : ""}`;
  },
});

function editing({ title, path, envelope, option }: Service, project: string, quotas: Quota[]): Job {
  // The others keep following the defaults.
  const changes = (values: Values, by: "key" | "option") =>
    Object.fromEntries(
      quotas.flatMap((it) => {
        const wanted = parseLimit(values[it.key] ?? "", it.unit);
        return Number.isNaN(wanted) || wanted === it.limit ? [] : [[it[by], by === "key" ? wanted : `${wanted}`]];
      }),
    );
  const force = option === "compute" && { force: true };
  return {
    label: "Edit",
    subject: `${title} quotas`,
    submit: "Save",
    fields: quotas.map(fieldOf),
    note: <small>Enter “unlimited” to remove a limit.</small>,
    command: (values) =>
      cli(`${option ? "" : "loadbalancer "}quota set`, { ...changes(values, "option"), ...force }, project),
    run: (values) => put(path + project, { [envelope]: { ...changes(values, "key"), ...force } }),
    done: "Quotas updated.",
  };
}

function ServiceQuotas({ service, project }: { service: Service; project: string }) {
  const { title, path, option, topics } = service;
  const loaded = useFetch(project, topics, () => load(service, project));
  const reset: Job = {
    label: "Reset",
    subject: `${title} quotas`,
    warning: "The project gets the default limits of this service. No resource is deleted.",
    command: () =>
      option ? cli("quota delete", { [option]: true }, project) : cli("loadbalancer quota reset", {}, project),
    run: () => remove(path + project),
    done: "Quotas reset.",
  };
  const actions = loaded.value && (
    <>
      <JobButton job={reset} look="quiet" />
      <JobButton job={editing(service, project, loaded.value)} />
    </>
  );
  return (
    <Section title={`${title} quotas`} actions={actions}>
      <When loaded={loaded}>{(quotas) => <Meters amounts={quotas} />}</When>
    </Section>
  );
}

export const Quotas = ({ project }: { project: string }) => (
  <>
    {SERVICES.map((it) => (
      <ServiceQuotas key={it.title} service={it} project={project} />
    ))}
  </>
);
