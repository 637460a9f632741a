// The state that the cell's survival depends on: etcd's quorum, the certificates, and the last cell backup.

import type { CellProcess, Certificate, EtcdMember, Status } from "../lib/cell";
import { age, bytes, count, dateTime } from "../lib/format";
import { cell } from "../lib/http";
import { useGet, usePolling } from "../lib/load";
import { type Alert, Alerts } from "../parts/alerts";
import { LocalList } from "../parts/list";
import { Message } from "../parts/message";
import { Page, Section, Tile, When } from "../parts/page";
import { Table } from "../parts/table";
import { Ago, State } from "../parts/values";

const PURPOSES: Record<string, string> = {
  ca: "Cell CA",
  process: "Process",
  api: "API",
  "api-operator": "API, your own",
  "etcd-ca": "etcd CA",
  "etcd-client": "etcd client",
  etcd: "etcd member",
  nats: "NATS server",
};
const BACKUP_PROBLEMS = /^(backup-(overdue|failed)|offsite-copy-late)$/;
const OTHER_PROBLEMS = /etcd|^store|certificate/;

const hasProblem = ({ problems }: Status, kinds: RegExp) => problems.some((it) => kinds.test(it.kind));
const listControlProcesses = ({ processes }: Status) => processes.filter((it) => !it.identity.startsWith("agent/"));
const namePurpose = ({ purpose }: Certificate) => PURPOSES[purpose] ?? purpose;
const markIf = (isBad: boolean, text: string) => (isBad ? <span class="alarm">{text}</span> : text);

function formatTimeLeft({ expires_us }: Certificate): string {
  const left = expires_us - Date.now() * 1000;
  return left > 0 ? age(left) : "Expired";
}

interface TileProps {
  status: Status;
  to?: string | undefined;
}

function QuorumTile({ status: { etcd_members: members }, to }: TileProps) {
  if (!members.length)
    return (
      <Tile name="Store" to={to} figure="Embedded">
        on one control host
      </Tile>
    );
  // A learner has no vote: it neither counts towards the quorum, nor raises it.
  const voters = members.filter((it) => !it.learner);
  const learners = members.length - voters.length;
  const healthy = voters.filter((it) => it.healthy).length;
  const spare = healthy - (Math.floor(voters.length / 2) + 1);
  const isDegraded = members.some((it) => !isWell(it));
  return (
    <Tile name="etcd quorum" to={to} figure={markIf(isDegraded, `${healthy} of ${voters.length}`)}>
      voters healthy, {spare < 0 ? "no quorum" : `${spare || "none"} may fail`}
      {learners > 0 && `; ${count(learners, "learner")}`}
    </Tile>
  );
}

function CertificateTile({ status, to }: TileProps) {
  const [first] = status.certificates.toSorted((one, other) => one.expires_us - other.expires_us);
  // A peer with an expired certificate cannot present it, so the list may lack it.
  if (hasProblem(status, /^certificate-expired$/))
    return (
      <Tile name="Certificates" to={to} figure={markIf(true, "Expired")}>
        see the alerts
      </Tile>
    );
  return (
    <Tile
      name="Certificates"
      to={to}
      figure={markIf(hasProblem(status, /certificate/), first ? formatTimeLeft(first) : "Unknown")}
    >
      until the next one expires
    </Tile>
  );
}

function BackupTile({ status, to }: TileProps) {
  const processes = listControlProcesses(status);
  const [last] = processes
    .filter((it) => it.last_backup_us)
    .sort((one, other) => other.last_backup_us - one.last_backup_us);
  // Only the host that took a backup knows of it, and the previous release does not report it.
  const isKnown = processes.every((it) => it.up && it.release === status.release);
  const isBad = hasProblem(status, BACKUP_PROBLEMS);
  const at = Math.max(last?.last_backup_us ?? 0, status.offsite_copy_us ?? 0);
  const figure = at ? <Ago at={at} /> : isKnown ? "None" : "Unknown";
  const origin = at === status.offsite_copy_us ? "outside the site" : `by ${last?.identity}`;
  return (
    <Tile name="Last cell backup" to={to} figure={<span class={isBad ? "alarm" : ""}>{figure}</span>}>
      {isBad ? "a backup has failed, or is overdue" : at ? origin : "no control host reports one"}
    </Tile>
  );
}

export const ControlTiles = (props: TileProps) => (
  <div class="tiles">
    <QuorumTile {...props} />
    <CertificateTile {...props} />
    <BackupTile {...props} />
  </div>
);

const isWell = (it: EtcdMember) => it.healthy && !it.alarms.length;

function MemberState({ of: it }: { of: EtcdMember }) {
  if (isWell(it)) return <State state="healthy" tone="good" />;
  return (
    <State
      state={it.alarms.length ? `alarm: ${it.alarms.join(", ")}` : it.responds ? "unhealthy" : "unreachable"}
      tone="bad"
    />
  );
}

const Members = ({ members }: { members: EtcdMember[] }) => (
  <Section title="etcd members" actions={<a href="/manual?page=operator/cluster.md">About clusters</a>}>
    <Table
      label="etcd members"
      rows={members}
      id={(it) => it.name + it.address}
      empty="The store is embedded in the control process. The APIs stop while its host is down."
      columns={[
        { name: "Member", kind: "name", cell: (it) => it.name || it.address },
        { name: "Role", cell: (it) => (it.leader ? "Leader" : it.learner ? "Learner" : "Voter") },
        { name: "Status", cell: (it) => <MemberState of={it} /> },
        { name: "Address", kind: "wider", cell: (it) => it.address },
        { name: "Version", kind: "wide", cell: (it) => it.version },
        { name: "Size", kind: "number wide", cell: (it) => it.version && bytes(it.size_bytes) },
      ]}
    />
  </Section>
);

const Processes = ({ processes }: { processes: CellProcess[] }) => (
  <Section title="Control processes" actions={<a href="/manual?page=operator/backup.md">About backups</a>}>
    <Table
      label="Control processes"
      rows={processes}
      id={(it) => it.identity}
      empty="No process is known."
      columns={[
        { name: "Process", kind: "name", cell: (it) => it.identity },
        { name: "Status", cell: (it) => <State state={it.up ? (it.serving ? "up" : "starting") : "unreachable"} /> },
        { name: "Release", kind: "wide", cell: (it) => it.release },
        {
          name: "Last cell backup",
          kind: "number",
          cell: (it) => (it.last_backup_us ? <Ago at={it.last_backup_us} /> : it.up ? "None" : "Unknown"),
        },
      ]}
    />
  </Section>
);

const Certificates = ({ certificates }: { certificates: Certificate[] }) => (
  <LocalList
    title="Certificates"
    rows={certificates}
    id={(it) => `${it.purpose} ${it.holder}`}
    search="Filter by holder or purpose"
    texts={(it) => [it.holder, namePurpose(it)]}
    sort="expires_us"
    empty="No process reports a certificate."
    actions={<a href="/manual?page=operator/certificates.md">About renewal</a>}
    columns={[
      { name: "Holder", kind: "name", sort: "holder", cell: (it) => <Message text={it.holder} /> },
      { name: "Purpose", sort: namePurpose, cell: namePurpose },
      { name: "Expires", kind: "wide", cell: (it) => dateTime(it.expires_us) },
      { name: "Time left", kind: "number", sort: "expires_us", cell: formatTimeLeft },
    ]}
  />
);

export function ControlPlane() {
  const loaded = useGet<Status>(cell("status"), ["liveness"]);
  const problems =
    loaded.value?.problems.filter(({ kind }) => BACKUP_PROBLEMS.test(kind) || OTHER_PROBLEMS.test(kind)) ?? [];
  const alerts = problems.map(
    ({ message, severity }): Alert => [
      message,
      severity === "critical" ? "bad" : "warn",
      <Message key={message} text={message} />,
    ],
  );
  // Nothing on this page is in the store, so it always polls.
  usePolling(loaded, `${problems.length}`);
  return (
    <Page title="Control plane" command="mainstay status">
      <When loaded={loaded}>
        {(status) => (
          <>
            <ControlTiles status={status} />
            {alerts.length > 0 && <Alerts concerns={alerts} from={[]} />}
            <Members members={status.etcd_members} />
            <Processes processes={listControlProcesses(status)} />
            <Certificates certificates={status.certificates} />
          </>
        )}
      </When>
    </Page>
  );
}
