// The checklist of a new cell. The cell ticks each item, whether a form or a command has completed it.

import { operatorCli, quoted } from "../lib/format";
import { cell, put } from "../lib/http";
import { CHECKLIST, type Checklist, type Item, useChecklist } from "../lib/setup";
import type { Field, Values } from "../parts/fields";
import { HostTaskProgress } from "../parts/host-tasks";
import { type Job, JobButton, type Offers, offered } from "../parts/jobs";
import { Message } from "../parts/message";
import { Copyable, Page, Section, When } from "../parts/page";
import { State } from "../parts/values";
import { CONNECT_LAN, SET_UP_STORAGE } from "./host-jobs";
import { newProject } from "./identity/projects";
import { importImage } from "./image-import";
import { uploadImage } from "./image-upload";
import { newDirectory } from "./logins/directories";
import { newProvider } from "./logins/providers";

interface LocalStep {
  label: string;
  fields: (Field | false)[];
  explanation: string;
  formatLines: (values: Values) => string;
}

/** A step that handles the cell's keys. Its dialog only composes the command. */
const showLines = ({ label, fields, explanation, formatLines }: LocalStep): Job => ({
  label,
  fields: fields.map((field) => field && { ...field, optional: true }),
  note: (values) => (
    <>
      <p>{explanation}</p>
      <Copyable name="the command" text={formatLines(values)} />
    </>
  ),
  submit: "Done",
  command: () => "",
  run: async () => {},
  done: "",
});

const addHosts = ({ control_hosts }: Checklist) =>
  showLines({
    label: "Add hosts",
    fields: [
      !control_hosts && { name: "address", label: "Virtual IP", hint: "An unused address in the hosts' subnet." },
      { name: "names", label: "Host names", initial: control_hosts > 1 ? "" : "c2 c3" },
    ],
    explanation:
      "A new host receives the cell's keys, so run this as root on a control host. It prints a line for each new host.",
    formatLines: ({ address, names = "" }) =>
      (control_hosts
        ? ""
        : `${operatorCli("host setup", { "virtual-ip": address, "allow-network-changes": true })}\n`) +
      operatorCli("host add", {}, ...names.split(/[\s,]+/)),
  });

const SET_UP_BACKUPS = showLines({
  label: "Set up backups",
  fields: [
    {
      name: "destination",
      label: "Destination",
      placeholder: "https://s3.example.org/backups/cell-1",
      hint: "A bucket, best with Object Lock, or a directory that all control hosts have mounted.",
    },
    { name: "policy", label: "Policy", placeholder: "daily, keep 7" },
  ],
  explanation: "Run this as root on a control host. It shows the recovery key once: store that outside the site.",
  formatLines: ({ destination, policy }) =>
    (destination?.startsWith("/") ? "" : "export AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=SECRET\n") +
    operatorCli("backup setup", { policy }, destination || "DESTINATION"),
});

const SET_WEBHOOK: Job = {
  label: "Set webhook",
  fields: [{ name: "url", label: "URL", hint: "The cell posts JSON here when a problem begins or ends." }],
  command: ({ url }) => `mainstay config set status.webhook ${quoted(url || "URL")}`,
  run: ({ url }) => put(cell("webhook"), { url }),
  done: "Webhook set.",
};

/** The set-up's forms stay on this page. */
const staying = (job: Job): Job => ({ ...job, next: () => undefined });

function describe(item: Item, checklist: Checklist): { purpose: string; jobs: Offers } {
  const isDone = checklist.done.includes(item);
  switch (item) {
    case "hosts":
      return { purpose: "With three control hosts, the API survives the loss of one.", jobs: [addHosts(checklist)] };
    case "lan":
      return { purpose: "Servers get addresses on your LAN or a VLAN.", jobs: [CONNECT_LAN] };
    case "storage":
      return {
        purpose:
          "Servers survive the loss of their host. Each host needs an empty disk, and " +
          "`apt-get -y install ceph-mgr ceph-mon ceph-osd qemu-block-extra`.",
        jobs: [isDone ? { label: "Show pools", to: "/pools", anyRole: true } : SET_UP_STORAGE],
      };
    case "backups":
      return { purpose: "The whole cloud survives the loss of the site.", jobs: [SET_UP_BACKUPS] };
    case "image":
      return {
        purpose: "All projects get an operating system. `mainstay image add debian-13` also verifies its checksum.",
        jobs: [staying(importImage("public")), uploadImage("public")],
      };
    case "project":
      return { purpose: "A project holds the resources of a team.", jobs: [staying(newProject)] };
    case "logins":
      return {
        purpose: "Operators and tenants log in as themselves.",
        jobs: [
          !isDone && newProvider([]),
          !isDone && newDirectory([]),
          { label: "Show logins", to: "/logins", anyRole: true },
        ],
      };
    case "alerts":
      return {
        purpose:
          "A chat service is notified of each problem. For Prometheus, run `mainstay monitoring add` on a control host.",
        jobs: [SET_WEBHOOK],
      };
  }
}

function Step({ item, checklist }: { item: Item; checklist: Checklist }) {
  const { purpose, jobs } = describe(item, checklist);
  const isDone = checklist.done.includes(item);
  return (
    <li>
      <State state={isDone ? "done" : "to do"} tone={isDone ? "good" : "idle"} />
      <div>
        <h2>{CHECKLIST[item]}</h2>
        <Message text={purpose} />
      </div>
      <div class="actions">
        {offered(jobs).map((job) => (
          <JobButton key={job.label} job={job} />
        ))}
      </div>
    </li>
  );
}

export function Setup() {
  const loaded = useChecklist();
  const items = Object.keys(CHECKLIST) as Item[];
  const count = loaded.value && `${loaded.value.done.length} of ${items.length} steps are done`;
  return (
    <Page title="Set-up" command="mainstay status" beside={<small role="status">{count}</small>}>
      <HostTaskProgress commands={["lan", "storage"]} />
      <Section>
        <When loaded={loaded}>
          {(checklist) => (
            <ol class="checklist">
              {items.map((item) => (
                <Step key={item} item={item} checklist={checklist} />
              ))}
            </ol>
          )}
        </When>
      </Section>
    </Page>
  );
}
