// The jobs of a node: disable, drain and fence, and their reversal.

import type { CellNode } from "../../lib/cell";
import { cli, operatorCli, quoted } from "../../lib/format";
import { asApiError, cell, compute, get, post, put } from "../../lib/http";
import type { MaintenanceAction } from "../../lib/nodes";
import type { Field, Values } from "../../parts/fields";
import type { Job, Offers } from "../../parts/jobs";
import { isDrained } from "../../parts/nodes";
import { PlanPreview, withLabels } from "./plan";

const BINARY = "nova-compute";
const CONCURRENCY: Field = {
  name: "concurrency",
  label: "Concurrent migrations",
  kind: "number",
  initial: "2",
  max: 64,
};

/** A request to the coordinator. Its fields have the names of the route's parameters, and of the command's options. */
function maintenance(
  label: string,
  node: string,
  actionOf: (values: Values) => MaintenanceAction | undefined,
  fields: Field[],
): Job {
  const verb = label.toLowerCase();
  let action: MaintenanceAction | undefined;
  const options = (values: Values) =>
    fields.map(({ name, kind }) => [name, kind === "checkbox" ? !!values[name] : Number(values[name])] as const);
  return {
    label,
    fields,
    note: (values) => {
      const action = actionOf(values);
      return (
        action && <PlanPreview node={node} action={action} usesDevices={verb === "fence" && !values.powered_off} />
      );
    },
    command: (values) =>
      operatorCli(
        `node ${verb} ${quoted(node)}`,
        Object.fromEntries(options(values).map(([name, value]) => [name.replace("_", "-"), value])),
      ),
    run: (values) => {
      action = actionOf(values);
      return post(cell(verb, { node, ...Object.fromEntries(options(values)) })).catch((thrown) => {
        const error = asApiError(thrown);
        throw Object.assign(error, {
          message: withLabels(error.message.startsWith(node) ? `Node ${error.message}` : error.message),
        });
      });
    },
    done: `${label} of ${node} accepted.`,
    next: () => `/nodes/${node}${action ? `?result=${action}` : ""}`,
  };
}

function service(label: string, host: string, status: string): Job {
  return {
    label,
    bulk: true,
    command: ({ reason }) =>
      cli("compute service set", { [label.toLowerCase()]: true, "disable-reason": reason }, host, BINARY),
    run: async ({ reason }) => {
      const { services } = await get<{ services: { id: string }[] }>(compute("os-services", { host, binary: BINARY }));
      await put(compute(`os-services/${services[0]?.id}`), { status, disabled_reason: reason });
    },
    done: `${host} is ${status}.`,
  };
}

/** `isDraining` is known only on the node's page. */
export function nodeJobs(node: CellNode, isDraining = false): Offers {
  const { name, disabled } = node;
  const isUndrainable = isDraining || isDrained(node);
  return [
    isUndrainable && {
      ...maintenance("Undrain", name, (it) => (it.migrate_back ? "return" : undefined), [
        { name: "migrate_back", label: "Migrate the drained servers back", kind: "checkbox" },
        { ...CONCURRENCY, when: (it) => it.migrate_back },
      ]),
    },
    node.up &&
      !isDraining && {
        ...maintenance("Drain", name, () => "drain", [CONCURRENCY]),
        warning: "The node receives no new servers. Its servers, volumes and load balancers migrate to other nodes.",
      },
    disabled
      ? !isUndrainable && service("Enable", name, "enabled")
      : {
          ...service("Disable", name, "disabled"),
          warning: "A disabled node receives no new servers. Its servers continue to run.",
          fields: [{ name: "reason", label: "Reason", initial: "Maintenance" }],
        },
    {
      ...maintenance("Fence", name, (it) => (it.rebuild ? "fence-rebuild" : "fence"), [
        {
          name: "powered_off",
          label: "Already powered off",
          kind: "checkbox",
          hint: "Skips the fence devices. If the node is still on, its servers run twice and can corrupt their volumes.",
        },
        {
          name: "rebuild",
          label: "Rebuild servers with local disks",
          kind: "checkbox",
          hint: "They are rebuilt from their images. Those disks can be restored only if this host returns.",
        },
        CONCURRENCY,
      ]),
      warning:
        "Fencing cuts the node's power, which stops its servers without a shutdown, and restarts them on other nodes. If the node still works, drain it instead.",
      confirm: true,
    },
  ];
}
