// Setting and removing the backup policy of a volume or a server.

import { of } from "../../lib/choices";
import { capital, cli } from "../../lib/format";
import { post, remove } from "../../lib/http";
import { apiPath } from "../../lib/kinds";
import { POLICY_KEY, policyOf, type Scheduled, type ScheduledKind } from "../../lib/schedule";
import type { Values } from "../../parts/fields";
import type { Job } from "../../parts/jobs";

const WEEKDAYS = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/** The policies that the form can show without its text field. */
const SIMPLE = /^(hourly|daily|weekly)(?: on ([a-z]{3,6}day))?(?: at (\d\d:\d\d))?, keep (\d+)$/;

const policyText = ({ frequency, day, time, keep, policy }: Values) =>
  frequency === "custom" ? policy : `${frequency}${day && ` on ${day}`}${time && ` at ${time}`}, keep ${keep}`;

/** If `resource` has no id, the form asks for one. */
export function scheduleJob(kind: ScheduledKind, resource: Scheduled): Job {
  const current = policyOf(resource);
  const policy = current || "daily at 02:00, keep 7";
  const [, frequency = "custom", day, time, keep = "7"] = policy.match(SIMPLE) ?? [];
  return {
    label: current ? "Edit schedule" : "Schedule backups",
    submit: "Save schedule",
    bulk: !current,
    fields: [
      !resource.id && {
        name: "id",
        label: capital(kind),
        choices: of<Scheduled>(kind, {}, { where: (it) => !policyOf(it) }),
      },
      {
        name: "frequency",
        label: "Frequency",
        choices: { hourly: "Hourly", daily: "Daily", weekly: "Weekly", custom: "Custom" },
        initial: frequency,
      },
      {
        name: "day",
        label: "Day",
        choices: Object.fromEntries(WEEKDAYS.map((it) => [it, capital(it)])),
        optional: "Default",
        initial: day,
        when: (it) => it.frequency === "weekly",
      },
      {
        name: "time",
        label: "Time (UTC)",
        kind: "time",
        optional: true,
        initial: time,
        when: (it) => it.frequency === "daily" || it.frequency === "weekly",
      },
      {
        name: "keep",
        label: "Backups to keep",
        kind: "number",
        max: 500,
        initial: keep,
        hint: "Older ones are deleted after each successful backup. The quota needs space for one more.",
        when: (it) => it.frequency !== "custom",
      },
      {
        name: "policy",
        label: "Policy",
        initial: policy,
        hint: "For example: every 6 hours, keep 8 hourly 7 daily 4 weekly",
        when: (it) => it.frequency === "custom",
      },
    ],
    command: (it) => cli(`${kind} set`, { property: `${POLICY_KEY}=${policyText(it)}` }, it.id ?? resource.id),
    run: (it) =>
      post(`${apiPath(kind, it.id ?? resource.id)}/metadata`, { metadata: { [POLICY_KEY]: policyText(it) } }),
    done: "Schedule saved.",
  };
}

export const scheduleJobs = (kind: ScheduledKind, resource: Scheduled): (Job | "")[] => [
  scheduleJob(kind, resource),
  policyOf(resource) && {
    label: "Remove schedule",
    warning: "No further backups are taken. Existing ones remain until you delete them.",
    command: () => cli(`${kind} unset`, { property: POLICY_KEY }, resource.id),
    run: () => remove(`${apiPath(kind, resource.id)}/metadata/${POLICY_KEY}`),
    done: "Schedule removed.",
  },
];

export const newSchedule = (kind: ScheduledKind) => ({ ...scheduleJob(kind, { id: "" }), label: `Schedule a ${kind}` });
