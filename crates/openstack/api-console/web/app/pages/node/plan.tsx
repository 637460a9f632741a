// The plan of a drain or a fence: before its confirmation, while it runs, and what it has left behind.

import { capital, count, formatReason, number } from "../../lib/format";
import { cell, get } from "../../lib/http";
import { linkTo, titleOf } from "../../lib/kinds";
import { useFetch } from "../../lib/load";
import { MAINTENANCE_TOPICS, type MaintenanceAction, type NodeDetails, type Plan } from "../../lib/nodes";
import { Message } from "../../parts/message";
import { Section, When } from "../../parts/page";
import { Ago, Progress } from "../../parts/values";

const STEPS: Record<string, string> = {
  "live-migration": "Live migration",
  "with-server": "Migrates with its server",
  busy: "Waiting",
  stays: "Cannot migrate",
};

/** The cell's messages name the options of the command. */
export const withLabels = (text: string) =>
  text.replace("add --powered-off", "select “Already powered off”").replace("with --rebuild", "with “Rebuild servers”");

const planOf = (node: string, action: MaintenanceAction, since = 0) => get<Plan>(cell("plan", { node, action, since }));

/** The start of an ended operation is not stored. A server stays because of a rule, or else of its last failed migration. */
async function outcomeOf(node: string, action: MaintenanceAction): Promise<Plan> {
  const [now, past] = await Promise.all([planOf(node, action), planOf(node, action, 1)]);
  const ruled = new Map(now.rows.filter((it) => it.plan === "stays").map((it) => [it.id, it]));
  return { ...past, rows: past.rows.map((it) => ruled.get(it.id) ?? it) };
}

function describe(step: string, why: string, destination: string): string {
  if (step === "busy" && /migrat|resize|rebuild/.test(why)) return "Migrating";
  const label = (STEPS[step] ?? capital(step)) + (destination && ` to ${destination}`);
  return why && step !== "with-server" ? `${label}: ${withLabels(formatReason(why))}` : label;
}

function Rows({ plan, isOver }: { plan: Plan; isOver?: boolean }) {
  if (!plan.count) return null;
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard has to scroll it
    <ul class="concerns batch" aria-label="Plan" tabIndex={0}>
      {plan.rows.map(({ kind, id, name, plan: step, why, destination }) => (
        <li key={id} class={step === "stays" ? "bad" : step === "busy" || isOver ? "warn" : "busy"}>
          <a href={linkTo(kind, id)}>
            <bdi>{titleOf({ id, name })}</bdi>
          </a>{" "}
          {kind !== "server" && `(${kind}) `}
          <small>
            <bdi>
              <Message text={isOver && step !== "stays" ? "Not migrated" : describe(step, why, destination)} />
            </bdi>
          </small>
        </li>
      ))}
      {plan.count > plan.rows.length && <li class="idle">{number(plan.count - plan.rows.length)} more</li>}
    </ul>
  );
}

const summary = ({ remaining, staying }: Plan) =>
  `${number(remaining)} to migrate${staying ? `, ${number(staying)} cannot migrate` : ""}`;

/** For a dialog. `usesDevices`: the fence devices will power the node off. */
export function PlanPreview({
  node,
  action,
  usesDevices,
}: {
  node: string;
  action: MaintenanceAction;
  usesDevices?: boolean;
}) {
  const loaded = useFetch(node + action, MAINTENANCE_TOPICS, () => planOf(node, action));
  return (
    <When loaded={loaded}>
      {(plan) => (
        <>
          {usesDevices && (
            <p class={plan.fence_problems.length || !plan.fence_levels.length ? "note warn" : "note"}>
              {plan.fence_problems.join(". ") ||
                (plan.fence_levels.length
                  ? `Fence devices: ${plan.fence_levels.join("; if that fails, ")}.`
                  : "This node has no fence devices. Power it off yourself, then select “Already powered off”.")}
            </p>
          )}
          <strong>Plan: {plan.count ? summary(plan) : "nothing to migrate"}</strong>
          <Rows plan={plan} />
        </>
      )}
    </When>
  );
}

/** The running drain or fence, or else the result of `action`. */
export function Maintenance({ shown, action: last }: { shown: NodeDetails; action: MaintenanceAction }) {
  const [{ name }, [running]] = [shown.node, shown.maintenance];
  const action = running?.action ?? last;
  const loaded = useFetch(`${action} ${running?.since}`, MAINTENANCE_TOPICS, () =>
    running ? planOf(name, action, running.since) : outcomeOf(name, action),
  );
  return (
    <Section
      title={action === "drain" ? "Drain" : action === "return" ? "Migration back" : "Fence"}
      actions={running && <a href={`/operations/${running.operation}`}>Show operation</a>}
    >
      <When loaded={loaded}>
        {(plan) => (
          <>
            {running ? (
              <>
                <p role="status">
                  {plan.waits_for
                    ? "Powering the node off"
                    : `${count(running.migrated, "server")} migrated, ${summary(plan)}`}
                  .{" "}
                  <small>
                    Started <Ago at={running.accepted_us} />. It continues if you close this page.
                  </small>
                </p>
                <Progress label="Migrated" share={running.migrated / (running.migrated + plan.remaining || 1)} />
              </>
            ) : (
              !loaded.isStale && (
                <p role="status" class={`verdict ${plan.count ? "warn" : "good"}`}>
                  {plan.count
                    ? `${count(plan.count, "resource")} did not migrate.`
                    : action === "return"
                      ? "The drained servers are back."
                      : `The node has no servers${action === "drain" ? " and no volumes" : ""}.`}
                </p>
              )
            )}
            <Rows plan={plan} isOver={!running && !loaded.isStale} />
          </>
        )}
      </When>
    </Section>
  );
}
