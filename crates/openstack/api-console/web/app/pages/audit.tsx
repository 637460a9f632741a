// The audit log: a tenant's project, or the whole cell for an operator.

import { AUDIT_TOPICS, type AuditEntry } from "../lib/audit";
import { download, fetchFile } from "../lib/download";
import { capital, micros, number, operatorCli } from "../lib/format";
import { cell } from "../lib/http";
import { pagePath } from "../lib/sections";
import { isOperator } from "../lib/session";
import type { Field } from "../parts/fields";
import { dialogs, type Job, JobButton } from "../parts/jobs";
import { formatUtc, LoggedResource, LogList, nameActor, useConditions } from "../parts/log";
import { Facts, Page } from "../parts/page";
import { State } from "../parts/values";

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
  "/password": "Change password",
  "PUT /console/account/second-factor": "Enrol second factor",
  "DELETE /console/account/second-factor": "Remove second factor",
  "POST /console/cell/sso": "Configure provider",
  "POST /console/cell/ldap": "Configure directory",
  "/sso/test": "Test provider",
  "/ldap/test": "Test directory",
  "/ldap/sync": "Synchronise directory",
};

/** The children with a collection of their own. An entry that names only their parent must not read as a change of that. */
const CHILDREN: Record<string, string> = {
  listeners: "listener",
  pools: "pool",
  healthmonitors: "health monitor",
  l7policies: "L7 policy",
};
const PARENTS: Record<string, string> = {
  "security group rule": "security group",
  "QoS rule": "QoS policy",
  "port forwarding": "floating IP",
  "image member": "image",
  ...Object.fromEntries([...Object.values(CHILDREN), "L7 rule", "pool member"].map((it) => [it, "load balancer"])),
};
const FILTERS: Field[] = [
  {
    name: "action",
    label: "Action",
    optional: "Any",
    choices: { change: "All changes", create: "Create", update: "Update", delete: "Delete", login: "Logins" },
  },
  {
    name: "outcome",
    label: "Outcome",
    optional: "Any",
    choices: { success: "Success", denied: "Denied", failure: "Failure" },
  },
];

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
  if (CHILDREN[last] && resources[0]?.type === "load balancer") return `${VERBS[method]} ${CHILDREN[last]}`;
  const change = VERBS[resources[0]?.detail ?? ""];
  if (change || /^(add|remove|restore)\b/.test(last)) return change ?? capital(last);
  const isNested = /\}\/\w/.test(path);
  const verb = VERBS[isNested && method === "POST" ? "PUT" : method] ?? "Read";
  return isNested || !resources.length ? `${verb} ${last}` : verb;
}

/** The main resource. A rule or a part of a load balancer is followed by its parent. */
function MainResource({
  of: {
    resources: [main, ...others],
  },
}: {
  of: AuditEntry;
}) {
  const parentType = PARENTS[main?.type ?? ""];
  const parent = others.find((it) => it.type === parentType);
  const holder = main?.type === "operator role" && others.find((it) => ["user", "group"].includes(it.type));
  return (
    <>
      {main && <LoggedResource of={main} />}
      {holder && (
        <small class="line">
          of {holder.type} <bdi>{holder.name || holder.id}</bdi>
        </small>
      )}
      {parent && (
        <small class="line">
          in {parent.type} <bdi>{parent.name || parent.id}</bdi>
        </small>
      )}
    </>
  );
}

function showDetails(it: AuditEntry): void {
  const { type, domain, project_name, credential, unix_user } = it.actor;
  const trace = it.request_id && pagePath("requests", it.request_id);
  const result = (
    <Facts
      facts={{
        "Time (UTC)": formatUtc(it.time),
        User: <bdi>{nameActor(it.actor) + (domain && type !== "operator" ? `@${domain}` : "")}</bdi>,
        "Unix user": unix_user,
        Project: project_name,
        Client: it.client,
        Credential: credential,
        Action: <code>{it.action}</code>,
        Resources:
          it.resources.length > 0 &&
          it.resources.map((one) => (
            <div key={one.id}>
              <LoggedResource of={one} /> <small>{one.detail}</small>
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

export function AuditLog() {
  const conditions = useConditions();
  const command = isOperator() ? operatorCli("audit log", conditions) : "";
  const exporting: Job = {
    label: "Export",
    anyRole: true,
    command: () => command && `${command} --json --limit 0`,
    async run() {
      const file = await fetchFile(cell("audit-log/export", conditions));
      download("audit-log.jsonl", await file.text(), "application/x-ndjson");
    },
    done: "Audit log exported.",
  };
  return (
    <Page title="Audit log" command={command} actions={<JobButton job={exporting} />}>
      <LogList<AuditEntry>
        label="Audit log"
        route="audit-log"
        fields={FILTERS}
        topics={AUDIT_TOPICS}
        id={(it) => `${micros(it.time)}-${it.id}`}
        empty="There are no entries yet."
        columns={[
          {
            name: "Time (UTC)",
            cell: (it) => (
              <button type="button" class="quiet flush" onClick={() => showDetails(it)}>
                <span class="wide">{it.time.slice(0, 10)}</span> {it.time.slice(11, 19)}
              </button>
            ),
          },
          { name: "User", kind: "wide", cell: (it) => <bdi>{nameActor(it.actor)}</bdi> },
          {
            name: "Action",
            cell: (it) => (it.outcome === "success" ? actionOf(it) : <span class="state bad">{actionOf(it)}</span>),
          },
          { name: "Resource", kind: "name", cell: (it) => <MainResource of={it} /> },
          { name: "Client", kind: "wider", cell: (it) => it.client },
          {
            name: "Outcome",
            kind: "wide",
            cell: (it) => <State state={it.outcome} tone={it.outcome === "success" ? "good" : "bad"} />,
          },
        ]}
      />
    </Page>
  );
}
