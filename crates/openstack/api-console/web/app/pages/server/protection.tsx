// What a server survives, and the one step that would improve that.

import type { Server } from "../../lib/openstack";
import { factsOf, type Improvement, refusalOfLock } from "../../lib/server-facts";
import { isOperator } from "../../lib/session";
import { JobButton, type Offer, offeredFor } from "../../parts/jobs";
import { Section } from "../../parts/page";
import { Ago, State } from "../../parts/values";
import { scheduleJob } from "../storage/schedule-jobs";
import { newBackup } from "./backup-jobs";
import { moveDisks } from "./disk-moves";

const STEPS: Record<Improvement, (server: Server) => Offer> = {
  "schedule-backups": (server) => ({ ...scheduleJob("server", server), refusal: refusalOfLock(server) }),
  "back-up": (server) => ({ ...newBackup(server), label: "Back up now" }),
  "move-disks": moveDisks,
  "set-up-storage": () => ({ label: "Set up storage", to: "/setup" }),
  "set-up-backups": () => ({ label: "Set up backups", to: "/setup" }),
};

export function ProtectionStep({ server, look = "" }: { server: Server; look?: "" | "quiet" }) {
  const improvement = factsOf(server).protection?.improvement;
  return <JobButton job={improvement && offeredFor(server, [STEPS[improvement](server)])[0]} look={look} />;
}

/** For a row of a list. */
export function ProtectionSummary({ server }: { server: Server }) {
  const { protection } = factsOf(server);
  if (!protection) return "–";
  const { survives_host: survives, last_backup_us: backup } = protection;
  return (
    <>
      <State state={survives ? "survives its host" : "needs its host"} tone={survives ? "good" : "warn"} />
      <small class="line">
        {backup ? (
          <>
            Backup <Ago at={backup} />
          </>
        ) : (
          "No backup"
        )}
      </small>
    </>
  );
}

export function ProtectionSection({ server }: { server: Server }) {
  const { protection } = factsOf(server);
  if (!protection) return null;
  const { survives_host: survives, last_backup_us: backup, offsite_backup_us: offsite } = protection;
  return (
    <Section title="Protection" actions={<ProtectionStep server={server} />}>
      <ul class="concerns">
        <li class={survives ? "good" : "warn"}>
          {survives
            ? "It survives the loss of its host: all its disks are in shared storage."
            : `It does not survive the loss of its host, which stores its disks.${isOperator() ? "" : " An operator can move them."}`}
        </li>
        <li class={backup ? "good" : "warn"}>
          {backup ? (
            <>
              Its last backup was taken <Ago at={backup} />.
            </>
          ) : (
            "It has no backup."
          )}{" "}
          {protection.is_scheduled ? "Backups are scheduled." : "None is scheduled."}
        </li>
        <li class={offsite ? "good" : "idle"}>
          {offsite ? (
            <>
              Its copy outside the site was taken <Ago at={offsite} />.
            </>
          ) : (
            "It has no automatic backup outside the site."
          )}
        </li>
      </ul>
    </Section>
  );
}
