// Whether one server reaches another, and why.

import { here, useQuery } from "../../lib/address";
import type { Reach } from "../../lib/cell";
import * as choices from "../../lib/choices";
import { capital, option, quoted } from "../../lib/format";
import { cell } from "../../lib/http";
import { useGet } from "../../lib/load";
import { isOperator } from "../../lib/session";
import { type Field, Fields, type Values } from "../../parts/fields";
import { Section, When } from "../../parts/page";

const FIELDS: Field[] = [
  { name: "from", label: "From", choices: choices.servers, optional: "Choose a server" },
  { name: "to", label: "To", choices: choices.servers, optional: "Choose a server" },
  { name: "kind", label: "Protocol", choices: { tcp: "TCP", udp: "UDP" }, optional: "Ping" },
];
const PORT: Field = { name: "port", label: "Port", kind: "number", initial: "22", max: 65_535 };
const TOPICS = ["server", "security group", "router", "network", "subnet", "port"];

const portOf = ({ kind, port }: Values) =>
  kind ? `${Math.min(Math.floor(Math.abs(Number(port))) || 22, 65_535)}` : undefined;

export function reachCommand(requested: Values): string {
  const { from, to, kind } = requested;
  if (!from || !to || !isOperator()) return "";
  return `mainstay explain ${quoted(from)} ${quoted(to)}${option("port", portOf(requested))}${kind === "udp" ? " --udp" : ""}`;
}

export function Reachability() {
  const [query, change] = useQuery();
  const { from, to, kind } = query;
  const loaded = useGet<Reach>(
    from && to ? cell("reach", { from, to, port: portOf(query), udp: kind === "udp" }) : undefined,
    TOPICS,
  );
  return (
    <Section title="Reachability">
      <div class="question">
        <Fields fields={kind ? [...FIELDS, PORT] : FIELDS} values={query} onChange={change} />
      </div>
      <div role="status">{from && to && <When loaded={loaded}>{(reach) => <ReachResult reach={reach} />}</When>}</div>
    </Section>
  );
}

function ReachResult({ reach: { from, to, traffic, tries, hosts } }: { reach: Reach }) {
  const reaches = tries.some((it) => it.reached);
  const lacksRule = tries.some((it) => it.because[0]?.startsWith("no rule"));
  const allowed = hosts.some((it) => it.includes("cannot be queried"))
    ? ["warn", "Unknown", "may not reach"]
    : ["good", "Yes", "reaches"];
  const [tone, answer, verb] = reaches ? allowed : ["bad", "No", "does not reach"];
  return (
    <>
      <p class={`verdict ${tone}`}>
        {answer}. <bdi>{from.name}</bdi> {verb} <bdi>{to.name}</bdi> <small>{traffic}</small>
      </p>
      <ul class="concerns">
        {!tries.length && <li class="bad">It has no address yet.</li>}
        {tries.map(({ source, target, reached, because }) => (
          <li key={target} class={reached ? "good" : "bad"}>
            <code>{source || "?"}</code> to <code>{target}</code>
            {because.map((reason) => (
              <small key={reason} class="line">
                <bdi>{capital(reason)}</bdi>
              </small>
            ))}
          </li>
        ))}
        {hosts.map((difference) => (
          <li key={difference} class="warn">
            But: {difference}.
          </li>
        ))}
      </ul>
      {!reaches && lacksRule && (
        <p>
          A rule in one of its <a href={here({ show: "groups", after: "" })}>security groups</a> would allow this
          traffic.
        </p>
      )}
    </>
  );
}
