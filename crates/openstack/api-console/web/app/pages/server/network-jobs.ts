// The actions on a server's interfaces, floating IPs and security groups.

import * as choices from "../../lib/choices";
import { validateIpv4Range } from "../../lib/cidr";
import {
  ANYWHERE,
  addressChoices,
  associate,
  ensureRouter,
  ensureSshGroup,
  interfacesOf,
  isIpv4,
  type OwnedSubnet,
  sshGroupName,
} from "../../lib/connectivity";
import { cli, matches } from "../../lib/format";
import { asApiError, post } from "../../lib/http";
import { apiPath, getResource } from "../../lib/kinds";
import { addressesOf, type Network, type SecurityGroup, type Server } from "../../lib/openstack";
import { refusalOf, refusalOfLock } from "../../lib/server-facts";
import { failure } from "../../parts/fixes";
import type { Job } from "../../parts/jobs";

export const act = ({ id }: Server, request: object) => post(`${apiPath("server", id)}/action`, request);

export const attachInterface = (server: Server): Job => ({
  label: "Attach interface",
  refusal: refusalOf(server, "attach a NIC"),
  fields: [
    {
      name: "network",
      label: "Network",
      choices: async (search, values) => {
        const usable = (query: Record<string, string>) =>
          choices.of<Network>("network", query, {
            where: (it) => query.shared || !(it.shared || it["router:external"]),
          })(search, values);
        const all = (await Promise.all([usable({ project_id: server.tenant_id }), usable({ shared: "true" })])).flat();
        return all.sort((one, other) => +(one.name in server.addresses) - +(other.name in server.addresses));
      },
    },
    {
      name: "ip",
      label: "Fixed IP",
      optional: true,
      placeholder: "Automatic",
      hint: "The interface gets the default security group.",
    },
  ],
  command: ({ network, ip }) =>
    cli(`server add ${ip ? "fixed ip" : "network"}`, { "fixed-ip-address": ip }, server.id, network),
  run: ({ network, ip }) =>
    post(`${apiPath("server", server.id)}/os-interface`, {
      interfaceAttachment: { net_id: network, fixed_ips: ip ? [{ ip_address: ip }] : undefined },
    }),
  done: "Interface attached.",
});

export function addFloatingIp(server: Server): Job | false {
  const project = server.tenant_id;
  const fixed = addressesOf(server).filter((it) => !it.isFloating && it.version === 4);
  const targets = async () =>
    (await interfacesOf(server.id)).flatMap(({ id, fixed_ips }) =>
      fixed_ips
        .filter((it) => isIpv4(it.ip_address))
        .map((it) => ({ id: `${id} ${it.subnet_id} ${it.ip_address}`, name: it.ip_address })),
    );
  return (
    fixed.length > 0 && {
      label: "Add floating IP",
      refusal: refusalOfLock(server),
      fields: [
        {
          name: "address",
          label: "Floating IP",
          choices: async (search) => (await addressChoices(project)).filter((it) => matches(search, it.name)),
          hint: ({ address }) => !address && "Floating IPs need an external network, which an operator creates.",
        },
        { name: "target", label: "Fixed IP", choices: targets },
        { name: "router", label: "Create and connect a router if needed", kind: "checkbox", initial: "1" },
      ],
      command: ({ address = "", target = "" }) => {
        const [[external, id], [port, , ip]] = [address.split("/"), target.split(" ")];
        return cli(`floating ip ${id ? "set" : "create"}`, { port, "fixed-ip-address": ip }, id ?? external);
      },
      run: async ({ address = "", target = "", router }) => {
        const [port = "", subnetId = "", ip] = target.split(" ");
        const subnet = await getResource<OwnedSubnet>("subnet", subnetId);
        const isOwn = subnet.project_id === project;
        if (router && isOwn) await ensureRouter(subnet, address.split("/")[0] ?? "");
        return associate(project, port, ip, address).catch((error) => {
          if (isOwn || !asApiError(error).message.includes("has no router")) throw error;
          const text = `The shared network ${subnet.network_id} has no router, and only its owner can add one. Attach an interface on a network of this project.`;
          throw failure(text, { label: "Show interfaces", to: `/servers/${server.id}/networking` });
        });
      },
      done: `${server.name} has a floating IP.`,
    }
  );
}

export const allowSsh = (server: Server): Job => ({
  label: "Allow SSH",
  fields: [
    {
      name: "source",
      label: "Source CIDR",
      initial: ANYWHERE,
      validate: validateIpv4Range,
      hint: "Adds a security group with this rule to the server.",
    },
  ],
  command: ({ source = "" }) => cli("server add security group", {}, server.id, sshGroupName(source)),
  run: async ({ source = "" }) =>
    act(server, { addSecurityGroup: { name: await ensureSshGroup(server.tenant_id, source) } }),
  done: "Port 22 is open.",
});

export const addGroup = (server: Server, present: SecurityGroup[] = []): Job => ({
  label: "Add security group",
  fields: [
    {
      name: "group",
      label: "Security group",
      choices: choices.of<SecurityGroup>(
        "security group",
        { project_id: server.tenant_id },
        { where: ({ id }) => !present.some((it) => it.id === id) },
      ),
    },
  ],
  command: ({ group }) => cli("server add security group", {}, server.id, group),
  run: ({ group }) => act(server, { addSecurityGroup: { name: group } }),
  done: "Security group added.",
});
