// A server's placement decision, and the verdict for other nodes.

import { useQuery } from "../../lib/address";
import { type HostRefusal, NODE_TOPICS, type Why, type WhyNot } from "../../lib/cell";
import * as choices from "../../lib/choices";
import { capital, count, formatReason } from "../../lib/format";
import { cell } from "../../lib/http";
import { useGet } from "../../lib/load";
import type { Server } from "../../lib/openstack";
import { isOperator } from "../../lib/session";
import { Fields } from "../../parts/fields";
import { Facts, Section, When } from "../../parts/page";
import { Table } from "../../parts/table";
import { Ago, Name } from "../../parts/values";

/** Spells out a policy such as "groups=2, spread=1 of 64 hosts", whose number is the size of the scheduler's sample. */
const formatPolicy = (policy = "") =>
  policy
    .replace(/(\w+)=([\d.]+)/g, "$1 (weight $2)")
    .replace(/^(.*) of (\d+) hosts/, (_, weighers, sample) =>
      weighers === "any" ? "Chooses any eligible node" : `Ranks up to ${sample} eligible nodes by ${weighers}`,
    );

export function Refusals({ refusals }: { refusals: HostRefusal[] }) {
  if (!refusals.length) return null;
  return (
    <ul class="concerns">
      {refusals.map(({ reason, count: nodes, hosts }) => (
        <li key={reason} class="warn">
          {capital(formatReason(reason))}: {count(nodes, "node")}{" "}
          <small>
            {hosts.map((host, at) => [at > 0 && ", ", <Name kind="node" id={host} />])}
            {nodes > hosts.length && ", …"}
          </small>
        </li>
      ))}
    </ul>
  );
}

/** Whether a node could host a server now. */
export function NodeVerdict({ server, node }: { server: string; node: string }) {
  const loaded = useGet<WhyNot>(cell("why-not", { server, node }), NODE_TOPICS);
  return (
    <div role="status">
      <When loaded={loaded}>
        {({
          judgement: {
            against,
            candidate,
            better: [best],
          },
        }) => (
          <ul class="concerns">
            {against.map((reason) => (
              <li key={reason} class="bad">
                {capital(formatReason(reason))}.
              </li>
            ))}
            {!against.length && candidate && (
              <li class="good">
                <Name kind="node" id={candidate.host} /> could host it now. It scores {candidate.total.toFixed(2)}
                {best && best.total > candidate.total
                  ? [", and ", <Name kind="node" id={best.host} />, ` ${best.total.toFixed(2)}.`]
                  : ", and none is better."}
              </li>
            )}
          </ul>
        )}
      </When>
    </div>
  );
}

function Decision({ why }: { why: Why }) {
  const last = why.decisions.at(-1);
  if (!last) return <p>The decision has expired: schedulers retain only recent ones.</p>;
  const scores = (last.candidates[0]?.scores ?? []).map(({ weigher }, at) => ({
    name: capital(weigher),
    kind: "number wider" as const,
    cell: (it: (typeof last.candidates)[0]) => it.scores[at]?.score.toFixed(2),
  }));
  return (
    <>
      <p>
        {last.candidates.length
          ? `It was placed on the best of ${count(last.weighed, "node")} with capacity, `
          : "No node could host it, "}
        <Ago at={last.at_us} />.
      </p>
      {last.candidates.length > 0 && (
        <Table
          label="Candidate nodes"
          rows={last.candidates}
          id={(it) => it.host}
          empty=""
          columns={[
            {
              name: "Node",
              kind: "name",
              cell: ({ host }) => (
                <>
                  <Name kind="node" id={host} /> {host === why.node && <small>chosen</small>}
                </>
              ),
            },
            ...scores.slice(0, 3),
            { name: "Score", kind: "number", cell: (it) => it.total.toFixed(2) },
          ]}
        />
      )}
      <Refusals refusals={last.refusals} />
    </>
  );
}

export function Placement({ server }: { server: Server }) {
  const loaded = useGet<Why>(cell("why", { server: server.id }), [`server/${server.id}`]);
  const [query, change] = useQuery();
  const zone = server["OS-EXT-AZ:availability_zone"];
  return (
    <Section title="Placement">
      <When loaded={loaded}>
        {(why) => (
          <>
            {isOperator() ? (
              <Decision why={why} />
            ) : server.fault || !why.decisions.length ? null : (
              <p>The scheduler chose among the hosts that had capacity and met the server's requirements.</p>
            )}
            <Facts
              facts={{
                "Scheduler policy": isOperator() && formatPolicy(why.decisions.at(-1)?.policy),
                "Availability zone": zone,
                Resources:
                  !isOperator() && `${count(server.flavor.vcpus, "vCPU")} and ${server.flavor.ram} MiB of a host`,
                "Required traits": why.required_traits.join(", "),
                "Forbidden traits": why.forbidden_traits.join(", "),
                "Scheduler hints": why.hints.length
                  ? why.hints.map((hint) => (
                      <div key={hint}>
                        <bdi>{hint}</bdi>
                      </div>
                    ))
                  : !isOperator() && "None",
                Scheduled: !isOperator() && why.decisions[0] && <Ago at={why.decisions.at(-1)?.at_us ?? 0} />,
              }}
            />
          </>
        )}
      </When>
      {isOperator() && (
        <div class="question">
          <Fields
            values={query}
            onChange={change}
            fields={[{ name: "node", label: "Check node", choices: choices.nodes, optional: "Choose a node" }]}
          />
        </div>
      )}
      {isOperator() && query.node && <NodeVerdict server={server.id} node={query.node} />}
    </Section>
  );
}
