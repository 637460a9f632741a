// The project's recycle bin.

import { go, here, useQuery } from "../lib/address";
import { BIN_TOPICS, type Entry, formatRetention, loadEntries } from "../lib/bin";
import { of } from "../lib/choices";
import { bytes, capital, dateTime, micros, operatorCli } from "../lib/format";
import { useFetch } from "../lib/load";
import { isOperator, me } from "../lib/session";
import { begin, type Job, JobButton } from "../parts/jobs";
import { LocalList } from "../parts/list";
import { Page } from "../parts/page";
import { restoreJob } from "../parts/undo";
import { Ago, Name, State } from "../parts/values";

/** By their minutes. */
const PERIODS = {
  15: "15 minutes ago",
  60: "1 hour ago",
  360: "6 hours ago",
  1440: "24 hours ago",
  other: "Another time",
};

const nameOf = (entry: Entry) => entry.name || entry.resource_id.slice(0, 8);

const restoreSince = (project: string | undefined, since: string): Job => ({
  ...restoreJob({ project, since }),
  subject: `Deleted since ${dateTime(micros(since))}`,
});

export const chooseTime = (project: string | undefined): Job => ({
  label: "Undo deletions",
  submit: "Show plan",
  fields: [
    { name: "minutes", label: "Deleted since", choices: PERIODS, initial: "60" },
    {
      name: "time",
      label: "Time",
      kind: "datetime-local",
      hint: "In your time zone.",
      when: ({ minutes }) => minutes === "other",
      validate: (time) => !(Date.parse(time) <= Date.now()) && "Enter a time in the past.",
    },
  ],
  command: () => "",
  async run({ minutes, time = "" }) {
    const since = minutes === "other" ? Date.parse(time) : Date.now() - Number(minutes) * 60_000;
    begin(restoreSince(project, new Date(since).toISOString()));
  },
  done: "",
});

const CHOOSE_PROJECT: Job = {
  label: "Choose project",
  submit: "Show",
  anyRole: true,
  fields: [{ name: "project", label: "Project", choices: of("project") }],
  command: () => "",
  run: async ({ project = "" }) => go(here({ project, after: "" })),
  done: "",
};

const listJobs = (project: string | undefined, entry: Entry): Job[] => [
  {
    ...restoreJob({ project, resources: [entry.id] }),
    combine: (resources) => restoreJob({ project, resources }),
  },
  { ...restoreSince(project, entry.deleted_at), label: "Undo from here", submit: "Restore", bulk: false },
];

const describeRetention = (seconds: number) =>
  seconds
    ? `Deleted resources can be restored for ${formatRetention(seconds)}, and are then erased. They use no quota, and leave earlier if the cloud needs their space or addresses.`
    : "This project retains no deleted resources, so a deletion is permanent. An operator can set a retention period.";

function ProjectBin({ project }: { project: string | undefined }) {
  const loaded = useFetch("entries", BIN_TOPICS, () => loadEntries(project));
  const entries = loaded.value?.entries;
  const kinds = [...new Set(entries?.map((it) => it.kind))].sort();
  return (
    <Page
      title="Recently deleted"
      beside={isOperator() && <Name kind="project" id={project} />}
      command={operatorCli("bin list", { project })}
      actions={
        <>
          <JobButton job={isOperator() && CHOOSE_PROJECT} />
          <JobButton job={Boolean(entries?.length) && chooseTime(project)} look="primary" />
        </>
      }
    >
      {loaded.value && <p class="note">{describeRetention(loaded.value.retention_seconds)}</p>}
      <LocalList
        label="Deleted resources"
        rows={entries}
        loaded={loaded}
        name={nameOf}
        sort="-deleted_at"
        search="Filter by name or ID"
        texts={(it) => [it.name, it.resource_id]}
        filters={[{ name: "kind", label: "Type", options: Object.fromEntries(kinds.map((it) => [it, capital(it)])) }]}
        jobs={(it) => (it.state === "retained" ? listJobs(project, it) : [])}
        empty="No deleted resources are retained."
        columns={[
          { name: "Name", kind: "name", sort: nameOf, cell: (it) => <bdi title={it.resource_id}>{nameOf(it)}</bdi> },
          { name: "Type", sort: "kind", cell: (it) => capital(it.kind) },
          {
            name: "Size",
            kind: "number wider",
            sort: "size_bytes",
            cell: (it) => (it.size_bytes ? bytes(it.size_bytes) : "–"),
          },
          {
            name: "Deleted",
            kind: "number wide",
            sort: "deleted_at",
            cell: (it) => (it.state === "retained" ? <Ago at={it.deleted_at} /> : <State state={it.state} />),
          },
          {
            name: "Retained until",
            kind: "number wide",
            sort: "expires_at",
            cell: (it) => (it.is_pinned ? "No expiry" : dateTime(micros(it.expires_at))),
          },
        ]}
      />
    </Page>
  );
}

export function RecentlyDeleted() {
  const [query] = useQuery();
  const project = (isOperator() && query.project) || me().project?.id;
  return <ProjectBin key={project} project={project} />;
}
