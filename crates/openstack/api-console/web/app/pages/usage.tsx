// A month's billable usage: of one project, or of all for an operator.

import { useQuery } from "../lib/address";
import { download, fetchFile } from "../lib/download";
import { capital, number, operatorCli } from "../lib/format";
import { cell, get } from "../lib/http";
import { PAGE_ROWS } from "../lib/lists";
import { useGet } from "../lib/load";
import type { ProjectUsage, UsageFigures, UsageReport } from "../lib/usage";
import { type Job, JobButton } from "../parts/jobs";
import { List } from "../parts/list";
import { Page, Section, When } from "../parts/page";
import { type Column, Table } from "../parts/table";

/** The audit log's default retention covers this many. */
const MONTHS = 14;

type Figure = keyof UsageFigures;

/** Label, figure, and the figure that counts its resources. */
const ROWS: [string, Figure, Figure?][] = [
  ["Servers", "server_hours", "servers"],
  ["vCPUs", "vcpu_hours"],
  ["Memory", "memory_gib_hours"],
  ["Server disks", "disk_gib_hours"],
  ["Volumes", "volume_gib_hours", "volumes"],
  ["Snapshots", "snapshot_gib_hours", "snapshots"],
  ["Backups", "backup_gib_hours", "backups"],
  ["Images", "image_gib_hours", "images"],
  ["Floating IPs", "floating_ip_hours", "floating_ips"],
  ["Load balancers", "load_balancer_hours", "load_balancers"],
];

const unitOf = (figure: string) => (figure.includes("gib") ? "GiB-hours" : "hours");
const amount = (value: number) => (value > 0 && value < 0.1 ? "< 0.1" : number(value));

function MonthSelect() {
  const [[{ month = "" }, set], now] = [useQuery(), new Date()];
  const options = Array.from({ length: MONTHS }, (_, back) => {
    const first = new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() - back));
    return (
      <option key={+first} value={back ? first.toISOString().slice(0, 7) : ""}>
        {first.toLocaleString("en", { month: "long", year: "numeric", timeZone: "UTC" })}
      </option>
    );
  });
  return (
    <search aria-label="Month">
      <select
        aria-label="Month"
        value={month}
        onChange={(it) => set({ month: it.currentTarget.value, "projects.after": "" })}
      >
        {options}
      </select>
    </search>
  );
}

/** The totals by type of resource. Without `project`, of all projects. */
export function Usage({ project }: { project?: string | undefined }) {
  const [{ month }] = useQuery();
  const loaded = useGet<UsageReport>(cell("usage", { month, project, limit: 1 }), []);
  const exporting: Job = {
    label: "Download CSV",
    anyRole: true,
    command: () => "",
    run: async () =>
      download(
        `usage-${loaded.value?.month}.csv`,
        await fetchFile(cell("usage/export", { month, project })),
        "text/csv",
      ),
    done: "",
  };
  return (
    <Section
      title={project ? "Usage" : "Totals"}
      actions={loaded.value && !loaded.isStale && <JobButton job={exporting} />}
    >
      <MonthSelect />
      <When loaded={loaded}>
        {({ totals, gaps }) => (
          <>
            {gaps.length > 0 && <p class="note">{capital(gaps.join("; ").replace(/T(\d\d:\d\d)\S*Z/g, " $1 UTC"))}.</p>}
            <Table
              label="Usage"
              rows={ROWS}
              id={([label]) => label}
              empty=""
              columns={[
                { name: "Resource", kind: "name", cell: ([label]) => label },
                { name: "Count", kind: "number", cell: ([, , count]) => count && amount(totals[count]) },
                { name: "Usage", kind: "number", cell: ([, figure]) => amount(totals[figure]) },
                { name: "Unit", cell: ([, figure]) => <small>{unitOf(figure)}</small> },
              ]}
            />
          </>
        )}
      </When>
    </Section>
  );
}

const figureColumn = (
  name: string,
  sort: Figure,
  kind: Column<unknown>["kind"] = "number wide",
): Column<ProjectUsage> => ({
  name,
  sort,
  kind,
  cell: (row) => amount(row[sort]),
});

export function CellUsage() {
  const [{ month }] = useQuery();
  return (
    <Page title="Usage" command={operatorCli("usage", { month })}>
      <Usage />
      <List<ProjectUsage>
        title="Projects"
        sort="-vcpu_hours"
        search="Filter by name or ID"
        query={{ month }}
        empty="No project had billable resources in this month."
        load={async ({ q: project, sort = "", after }) => {
          const order = { sort_key: sort.replace("-", ""), sort_dir: sort.startsWith("-") && "desc" };
          const offset = Number(after) || 0;
          const { projects } = await get<UsageReport>(
            cell("usage", { month, project, ...order, offset, limit: PAGE_ROWS + 1 }),
          );
          // The report is paginated by offset, so a row's id is its position.
          return { rows: projects.map((it, at) => ({ ...it, id: `${offset + at + 1}` })) };
        }}
        columns={[
          {
            name: "Project",
            kind: "name",
            sort: "project_name",
            cell: (it) => (
              <>
                <bdi>{it.project_name || it.project_id}</bdi> {it.project_deleted && <small>deleted</small>}
              </>
            ),
          },
          figureColumn("Servers", "servers"),
          figureColumn("vCPU-hours", "vcpu_hours", "number"),
          figureColumn("Memory GiB-hours", "memory_gib_hours"),
          figureColumn("Volume GiB-hours", "volume_gib_hours", "number wider"),
          figureColumn("Backup GiB-hours", "backup_gib_hours", "number wider"),
        ]}
      />
    </Page>
  );
}
