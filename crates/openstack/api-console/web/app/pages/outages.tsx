// The tenants' resources that do not serve because of the cell. The operator's overview begins with them.

import type { CellProblem } from "../lib/cell";
import { type Kind, linkTo, titleOf } from "../lib/kinds";
import { Message } from "../parts/message";
import { Ago } from "../parts/values";

const SHOWN_MAX = 12;
const EFFECTS: Record<string, [kind: Kind, effect: string]> = {
  "server-down": ["server", "is down"],
  "server-lost": ["server", "has lost its disk"],
  "server-crash-loop": ["server", "crashes repeatedly"],
  "volume-down": ["volume", "is unavailable"],
  "router-down": ["router", "is down"],
  "balancer-down": ["load balancer", "is down"],
};

function Outage({ problem }: { problem: CellProblem }) {
  const { subject: id, name, project, since_us, cause, fix } = problem;
  const [kind, effect] = EFFECTS[problem.kind] ?? [undefined, "is down"];
  return (
    <li class="bad">
      <strong>
        The {kind ?? "resource"}{" "}
        <a href={kind && linkTo(kind, id)}>
          <bdi>{titleOf({ id, name })}</bdi>
        </a>{" "}
        {effect}
      </strong>{" "}
      <small>
        Project <bdi>{project}</bdi>
        {since_us > 0 && (
          <>
            {" · began "}
            <Ago at={since_us} />
          </>
        )}
      </small>
      <div>
        Cause:{" "}
        <bdi>
          <Message text={cause} />
        </bdi>
      </div>
      <div>
        Fix:{" "}
        <bdi>
          <Message text={fix} />
        </bdi>
      </div>
    </li>
  );
}

/** Items of a list of concerns. */
export const Outages = ({ problems }: { problems: CellProblem[] }) => (
  <>
    {problems.slice(0, SHOWN_MAX).map((problem) => (
      <Outage key={problem.kind + problem.subject} problem={problem} />
    ))}
    {problems.length > SHOWN_MAX && (
      <li class="bad">
        <Message text="More resources are affected: `mainstay status`" />
      </li>
    )}
  </>
);
