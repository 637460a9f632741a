// The steps of the server creation form, and their commands. Repeating them creates nothing twice.

import type { Values } from "../../lib/choices";
import { itemsOf } from "../../lib/cidr";
import {
  ANYWHERE,
  associate,
  ensureNetwork,
  ensureRouter,
  ensureSshGroup,
  ensureSubnet,
  find,
  interfacesOf,
  isIpv4,
  type Step,
  sshGroupName,
} from "../../lib/connectivity";
import { cli, escapeRegExp, formatReason, quoted } from "../../lib/format";
import { compute, get, pause, post } from "../../lib/http";
import { getResource } from "../../lib/kinds";
import { addressesOf, type Network, type Server } from "../../lib/openstack";
import { me } from "../../lib/session";
import { type ImageFacts, imageFacts } from "../../lib/sizing";
import { failure } from "../../parts/fixes";
import { notify } from "../../parts/notices";
import { describeDisks } from "./disks";
import { ensureServerGroup, NEW_GROUPS } from "./server-group";

/** Options that are no resource. Names of keys cannot contain these characters. */
export const [NEW, NONE] = ["+", "!"];
const PORT_WAIT_MS = [50, 100, 200, 400, 800, ...Array<number>(20).fill(2000)];

export const isChosen = (value: string | undefined): value is string => !!value && value[0] !== NONE;
const sshSource = ({ ssh, source }: Values) => (ssh === "range" ? source : ssh === "any" && ANYWHERE);
const utf8 = (text: string) => new TextEncoder().encode(text);
const base64 = (bytes: Uint8Array) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
const showServer = (id: string) => ({ label: "Show server", to: `/servers/${id}` });

/** The name of the user's key pair with this public key. */
async function ensureKey(text: string, step: Step): Promise<string> {
  const { keypairs } = await get<{ keypairs: { keypair: { name: string; public_key: string } }[] }>(
    compute("os-keypairs"),
  );
  const [all, [, blob, comment = "key"]] = [keypairs.map((it) => it.keypair), text.split(/\s+/)];
  return step("SSH key", all.find((it) => it.public_key.split(/\s+/)[1] === blob)?.name, async () => {
    const stem = comment.replace(/[^\w@.-]/g, "-").slice(0, 60);
    let name = stem;
    for (let next = 2; all.some((it) => it.name === name); next++) name = `${stem}-${next}`;
    await post(compute("os-keypairs"), { keypair: { name, public_key: text } });
    return name;
  });
}

/** A tag with a digest of the request identifies the servers of an earlier, interrupted attempt. */
async function ensureServers(name: string, count: number, request: { server: object }, step: Step): Promise<Server[]> {
  const digest = await crypto.subtle.digest("SHA-256", utf8(JSON.stringify(request)));
  const tag = `console-${base64(new Uint8Array(digest)).replace(/\W/g, "").slice(0, 8)}`;
  const filter = { name: `^${escapeRegExp(name)}${count > 1 ? "-[0-9]+" : ""}$`, all_tenants: false };
  const named = () => find<Server>("server", filter);
  const existing = (await named()).filter((it) => it.status !== "ERROR" && it["OS-EXT-STS:task_state"] !== "deleting");
  const found = existing.filter((it) => it.tags.includes(tag));
  if (existing[0] && found.length !== count)
    throw failure(`A server named ${existing[0].name} exists. Choose another name.`, showServer(existing[0].id));
  if (existing[0]) notify(`${name} exists already, with these settings.`);
  return step<Server[]>(count > 1 ? "Servers" : "Server", existing[0] && found, async () => {
    const server = { ...request.server, tags: [tag], min_count: count, max_count: count };
    if (count < 2) {
      const created = await post<{ server: Server }>(compute("servers"), { ...request, server });
      return [await getResource<Server>("server", created.server.id)];
    }
    const { reservation_id } = await post<Values>(compute("servers"), {
      ...request,
      server: { ...server, return_reservation_id: true },
    });
    return find<Server>("server", { reservation_id, all_tenants: false });
  });
}

/**
 * The port appears when the server is scheduled, long before it has booted. A port created here instead would outlive
 * the server, and block the deletion of its network.
 */
async function portOf(id: string) {
  for (const delay of PORT_WAIT_MS) {
    const [port] = await interfacesOf(id);
    if (port) return port;
    const { fault } = await getResource<Server>("server", id);
    if (fault) throw failure(`Server ${id} has failed: ${formatReason(fault.message)}.`, showServer(id));
    await pause(delay);
  }
  throw failure(`Server ${id} has no host yet. Submit again, or add the floating IP on its page.`, showServer(id));
}

export async function launch(values: Values, step: Step): Promise<Server[]> {
  const { name = "", network = "", address, data, key } = values;
  const [project, source] = [me().project?.id ?? "", sshSource(values)];
  const external = isChosen(address) ? address.split("/")[0] : undefined;
  const key_name = key === NEW ? await ensureKey(values.public_key ?? "", step) : isChosen(key) ? key : undefined;
  const target = await (network === NEW
    ? ensureNetwork(project, values.network_name ?? "", step)
    : getResource<Network>("network", network));
  if (target.project_id === project) {
    const subnet = await ensureSubnet(target, { cidr: values.cidr, dns: itemsOf(values.dns), external }, step);
    if (external) await ensureRouter(subnet, external, step);
  }
  const groups = source
    ? [values.group || "default", await ensureSshGroup(project, source, step)]
    : values.group
      ? [values.group]
      : [];
  const attributes = {
    name,
    ...describeDisks(values, await imageFacts(values.image)),
    flavorRef: values.flavor,
    networks: [{ uuid: target.id }],
    key_name,
    security_groups: [...new Set(groups)].map((name) => ({ name })),
    user_data: data ? base64(utf8(data)) : undefined,
  };
  const hints = values.placement ? { group: await ensureServerGroup(values.placement, name, step) } : undefined;
  const request = { server: attributes, "os:scheduler_hints": hints };
  const servers = await ensureServers(name, Number(values.count), request, step);
  if (!isChosen(address)) return servers;
  for (const server of servers) {
    await step<unknown>(
      `Floating IP for ${server.name}`,
      addressesOf(server).find((it) => it.isFloating),
      async () => {
        const { id, fixed_ips } = await portOf(server.id);
        return associate(project, id, fixed_ips.map((it) => it.ip_address).find(isIpv4), address);
      },
    );
  }
  return servers;
}

export function commands(values: Values, image: ImageFacts): string {
  const { name, flavor, key, address, count, placement = "" } = values;
  const disks = describeDisks(values, image);
  const isNewGroup = NEW_GROUPS.has(placement);
  const [isNew, source] = [values.network === NEW, sshSource(values)];
  const [network, ssh] = [isNew ? values.network_name : values.network, source && sshGroupName(source)];
  const [external, unused] = isChosen(address) ? address.split("/") : [];
  const [router, many] = [`${network}-router`, count !== "1" && count];
  return [
    key === NEW && cli("keypair create", { "public-key": "FILE" }, "key"),
    isNew && cli("network create", {}, network),
    isNew &&
      cli(
        "subnet create",
        { network, "subnet-range": values.cidr || "CIDR", "dns-nameserver": itemsOf(values.dns) },
        network,
      ),
    isNew && external && cli("router create", { "external-gateway": external }, router),
    isNew && external && cli("router add subnet", {}, router, network),
    ssh && cli("security group create", {}, ssh),
    ssh && cli("security group rule create", { protocol: "tcp", "dst-port": 22, "remote-ip": source }, ssh),
    isNewGroup && cli("server group create", { policy: placement }, name),
    cli(
      "server create",
      {
        image: disks.imageRef,
        flavor,
        "block-device": disks.block_device_mapping_v2?.map((disk) =>
          Object.entries(disk)
            .map((pair) => pair.join("="))
            .join(),
        ),
        "server-group": isNewGroup ? name || "NAME" : placement,
        network,
        "security-group": [values.group || (ssh && "default"), ssh],
        "key-name": key === NEW ? "key" : isChosen(key) && key,
        min: many,
        max: many,
        "user-data": values.data && "FILE",
        wait: !!external,
      },
      name,
    ),
    external &&
      `${cli("server add floating ip", {}, name)} ${unused ? quoted(unused) : `"$(${cli("floating ip create -f value -c id", {}, external)})"`}`,
  ]
    .filter(Boolean)
    .join("\n");
}
