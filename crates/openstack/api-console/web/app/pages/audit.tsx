// The audit log: a tenant's project, or the whole cell for an operator.

import { useState } from "preact/hooks";
import { go, useQuery } from "../lib/address";
import { AUDIT_TOPICS, type AuditEntry, type AuditPage } from "../lib/audit";
import { download, fetchFile } from "../lib/download";
import { capital, cli, micros, number } from "../lib/format";
import { cell, get, type Parameters } from "../lib/http";
import { KINDS, type Kind, linkTo } from "../lib/kinds";
import { PAGE_ROWS, type RowPage } from "../lib/lists";
import { pagePath } from "../lib/sections";
import { isOperator } from "../lib/session";
import { type Field, Fields, type Values } from "../parts/fields";
import { dialogs, type Job, JobButton } from "../parts/jobs";
import { List } from "../parts/list";
import { Facts, Page } from "../parts/page";
import { State } from "../parts/values";

/** The log has no filter by outcome, so a page is selected from this many requests of this many entries. */
const SCAN_REQUESTS = 5;
const SCAN_ENTRIES = 1000;
const VERBS: Record<string, string> = {
  POST: "Create",
  PUT: "Update",
  PATCH: "Update",
  DELETE: "Delete",
  created: "Create",
  deleted: "Delete",
};

/** Actions that the general rules would word badly, by their end. */
const PHRASES: Record<string, string> = {
  "console session web": "Log in to the console",
  "console session serial": "Open serial console",
  "console session vnc": "Open VNC console",
  "/remote-consoles": "Request console",
};

const UNNAMED: Record<string, string> = { process: "The cloud", user: "Outside user" };

const text = (name: string, label: string, placeholder: string): Field => ({
  name,
  label,
  placeholder,
  optional: true,
});

const filters = (): (Field | false)[] => [
  text("since", "From (UTC)", "2h, or a date"),
  text("until", "To (UTC)", "now"),
  text("user", "User", "Name or ID"),
  text("resource", "Resource", "Name or ID"),
  isOperator() && text("project", "Project", "Name or ID"),
  {
    name: "outcome",
    label: "Outcome",
    optional: "Any",
    choices: { success: "Success", denied: "Denied", failure: "Failure" },
  },
];

async function entriesOf(conditions: Parameters, outcome: string | undefined, after: string | undefined) {
  const page: RowPage<AuditEntry> & { warnings: string[] } = { rows: [], resume: after, warnings: [] };
  for (let request = 0; request < SCAN_REQUESTS; request++) {
    const limit = outcome ? SCAN_ENTRIES : PAGE_ROWS + 1;
    const some = await get<AuditPage>(cell("audit-log", { ...conditions, limit, marker: page.resume }));
    page.rows.push(...some.entries.filter((it) => !outcome || it.outcome === outcome));
    page.warnings.push(...some.warnings);
    page.resume = page.rows.length > PAGE_ROWS ? undefined : some.next_marker;
    if (!page.resume) break;
  }
  return page;
}

const timeOf = ({ time }: AuditEntry) => time.slice(0, 19).replace("T", " ");
const actorOf = ({ actor }: AuditEntry) => actor.name || UNNAMED[actor.type] || capital(actor.type);

const words = (name: string) =>
  name
    .replace(/^os-|^\w+\//, "")
    .replace(/[-_.]|(?=[A-Z][a-z])/g, " ")
    .trim()
    .toLowerCase();

/** The action in words. The entry's details have its route. */
function actionOf({ action, resources }: AuditEntry): string {
  const phrase = Object.entries(PHRASES).find(([end]) => action.endsWith(end))?.[1];
  if (phrase) return phrase;
  const [, method, path = "", named] = action.match(/^([A-Z]+) (\/\S+) ?(.*)/) ?? [];
  if (!method || named) return capital(words(named ?? action));
  const last = words(path.replace(/(\/\{[^/]*\})+$/, "").replace(/.*\//, ""));
  const change = VERBS[resources[0]?.detail ?? ""];
  if (change || /^(add|remove|restore)\b/.test(last)) return change ?? capital(last);
  const isNested = /\}\/\w/.test(path);
  const verb = VERBS[isNested && method === "POST" ? "PUT" : method] ?? "Read";
  return isNested || !resources.length ? `${verb} ${last}` : verb;
}

function resourceOf({ type, id, name }: AuditEntry["resources"][0]) {
  const [title, href] = [<bdi key="name">{name || id}</bdi>, type in KINDS && linkTo(type as Kind, id)];
  return (
    <span key={id}>
      <small class="wide">{capital(type)}</small> {href ? <a href={href}>{title}</a> : title}
    </span>
  );
}

function showDetails(it: AuditEntry): void {
  const { domain, project_name, credential } = it.actor;
  const trace = it.request_id && pagePath("requests", it.request_id);
  const result = (
    <Facts
      facts={{
        "Time (UTC)": timeOf(it),
        User: <bdi>{actorOf(it) + (domain && `@${domain}`)}</bdi>,
        Project: project_name,
        Client: it.client,
        Credential: credential,
        Action: <code>{it.action}</code>,
        Resources:
          it.resources.length > 0 &&
          it.resources.map((one) => (
            <div key={one.id}>
              {resourceOf(one)} <small>{one.detail}</small>
            </div>
          )),
        Outcome: capital(it.outcome),
        Reason: it.reason,
        Occurrences: it.count > 1 && number(it.count),
        Request: trace ? <a href={trace}>{it.request_id}</a> : it.request_id,
      }}
    />
  );
  dialogs.value = [...dialogs.value, { job: { label: "Audit log entry" } as Job, result }];
}

function FilterForm({ applied }: { applied: Values }) {
  const [[, apply], [values, setValues]] = [useQuery(), useState(applied)];
  const submit = (event: Event) => {
    event.preventDefault();
    apply(values as Record<string, string>);
  };
  return (
    <form class="question" aria-label="Filters" onSubmit={submit}>
      <Fields fields={filters()} values={values} onChange={(changed) => setValues({ ...values, ...changed })} />
      <div class="actions">
        <button type="submit">Apply</button>
        {Object.values(applied).some(Boolean) && (
          <button type="button" class="quiet" onClick={() => go("/audit")}>
            Clear
          </button>
        )}
      </div>
    </form>
  );
}

export function AuditLog() {
  const [[{ since, until, user, resource, project, outcome }], [warnings, setWarnings]] = [useQuery(), useState("")];
  const conditions = { since, until, user, resource, project: isOperator() ? project : undefined };
  const applied = { ...conditions, outcome };
  const command = isOperator() ? cli("audit log", conditions).replace("openstack", "mainstay") : "";
  const exporting: Job = {
    label: "Export",
    anyRole: true,
    command: () => command && `${command} --json --limit 0`,
    async run() {
      const lines = (await (await fetchFile(cell("audit-log/export", conditions))).text()).split(/(?<=\n)/);
      const wanted = outcome ? lines.filter((it) => it && (JSON.parse(it).outcome ?? outcome) === outcome) : lines;
      download("audit-log.jsonl", wanted.join(""), "application/x-ndjson");
    },
    done: "Audit log exported.",
  };
  return (
    <Page title="Audit log" command={command} actions={<JobButton job={exporting} />}>
      {warnings && <p class="note warn">Entries may be missing: {warnings}.</p>}
      <List<AuditEntry>
        label="Audit log"
        search={false}
        query={applied}
        topics={AUDIT_TOPICS}
        id={(it) => `${micros(it.time)}-${it.id}`}
        load={async ({ after }) => {
          const page = await entriesOf(conditions, outcome, after);
          setWarnings([...new Set(page.warnings)].join("; "));
          return page;
        }}
        empty={Object.values(applied).some(Boolean) ? "No entries match the filters." : "There are no entries yet."}
        columns={[
          {
            name: "Time (UTC)",
            cell: (it) => (
              <button type="button" class="quiet flush" onClick={() => showDetails(it)}>
                <span class="wide">{it.time.slice(0, 10)}</span> {it.time.slice(11, 19)}
              </button>
            ),
          },
          { name: "User", kind: "wide", cell: (it) => <bdi>{actorOf(it)}</bdi> },
          {
            name: "Action",
            cell: (it) => (it.outcome === "success" ? actionOf(it) : <span class="state bad">{actionOf(it)}</span>),
          },
          { name: "Resource", kind: "name", cell: ({ resources: [it] }) => it && resourceOf(it) },
          { name: "Client", kind: "wider", cell: (it) => it.client },
          {
            name: "Outcome",
            kind: "wide",
            cell: (it) => <State state={it.outcome} tone={it.outcome === "success" ? "good" : "bad"} />,
          },
        ]}
      >
        <FilterForm key={JSON.stringify(applied)} applied={applied} />
      </List>
    </Page>
  );
}
