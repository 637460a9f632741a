// One server.

import { useQuery } from "../lib/address";
import { formatReason, size } from "../lib/format";
import { compute, get, volume, withQuery } from "../lib/http";
import { useFetch, useGet } from "../lib/load";
import { addressesOf, type Server, type Volume } from "../lib/openstack";
import { isOperator, mayChange } from "../lib/session";
import { JobButton, JobMenu } from "../parts/jobs";
import { Facts, Page, Problem, Section, Tabs, When } from "../parts/page";
import { Table } from "../parts/table";
import { Ago, isHostUnreachable, Name, ServerState } from "../parts/values";
import { Console, Log } from "./server/guest";
import { History } from "./server/history";
import { jobsOf } from "./server/jobs";
import { Placement } from "./server/why";
import { volumeColumns } from "./volumes";

const PARTS: Record<string, string> = { "": "Overview", history: "History", log: "Log", console: "Console" };

export function ServerPage({ id, part = "" }: { id: string; part?: string | undefined }) {
  const loaded = useGet<{ server: Server }>(compute(`servers/${id}`), [`server/${id}`, "floating IP", "liveness"]);
  const [{ seat: consoleType }] = useQuery(); // compatibility: the URL parameter's name
  const server = loaded.value?.server;
  const commands: Record<string, string> = {
    history: `openstack server event list ${id}`,
    log: `openstack console log show ${id}`,
    console: `openstack console url show --${consoleType === "screen" ? "novnc" : "serial"} ${id}`,
  };
  const command = commands[part] ?? `openstack server show ${id}${isOperator() ? `; mainstay why ${id}` : ""}`;
  if (!server) {
    const isGone = loaded.error?.status === 404;
    return (
      <Page title={isGone ? "No such server" : "Server"} within={["Servers", "/servers"]} command={command}>
        {isGone ? (
          <p class="note">
            It was deleted, or belongs to another project. <a href="/servers">List all servers.</a>
          </p>
        ) : (
          <When loaded={loaded}>{() => null}</When>
        )}
      </Page>
    );
  }
  const jobs = mayChange() ? jobsOf(server) : [];
  const first = jobs.slice(0, 2).filter((job) => !job.fields && !job.warning);
  const tabs = Object.entries(PARTS).filter(([path]) => mayChange() || !["log", "console"].includes(path));
  return (
    <Page
      title={server.name}
      within={["Servers", "/servers"]}
      command={command}
      beside={
        <span role="status">
          <ServerState server={server} />
        </span>
      }
      actions={
        <>
          {first.map((job) => (
            <JobButton key={job.label} job={job} />
          ))}
          <JobMenu key="more" jobs={jobs.slice(first.length)} subject={server.name} />
        </>
      }
    >
      <Problem error={loaded.error} />
      {server.fault && (
        <p class="note bad">
          <bdi>{formatReason(server.fault.message)}</bdi>. <a href={`/servers/${id}/history`}>See which step failed</a>.
          {server.fault.details && (
            <>
              <br />
              Details: <bdi>{server.fault.details}</bdi>
            </>
          )}
        </p>
      )}
      {isHostUnreachable(server) && (
        <p class="note bad">
          The server's host is unreachable. The server may still run; its last known status is {server.status}. Contact
          your operator if this lasts.
        </p>
      )}
      <Tabs
        label="About this server"
        current={PARTS[part] ?? ""}
        tabs={tabs.map(([path, name]) => [name, `/servers/${id}${path && `/${path}`}`])}
      />
      {part === "history" ? (
        <History id={id} />
      ) : part === "log" ? (
        <Log id={id} />
      ) : part === "console" ? (
        <Console server={server} />
      ) : (
        <Overview server={server} />
      )}
    </Page>
  );
}

async function volumesOf(id: string): Promise<Volume[]> {
  const { volumeAttachments } = await get<{ volumeAttachments: { volumeId: string }[] }>(
    compute(`servers/${id}/os-volume_attachments`),
  );
  return Promise.all(
    volumeAttachments.map(async (it) => (await get<{ volume: Volume }>(volume(`volumes/${it.volumeId}`))).volume),
  );
}

function Overview({ server }: { server: Server }) {
  const { id, flavor, image, "OS-EXT-SRV-ATTR:host": node } = server;
  const volumes = useFetch(id, [`server/${id}`, "volume", "attachment of a volume"], () => volumesOf(id));
  const addresses = addressesOf(server).map((it) => (
    <div key={it.address}>
      <code>{it.address}</code>{" "}
      <small>
        <bdi>{it.isFloating ? "floating" : it.network}</bdi>
      </small>
    </div>
  ));
  return (
    <>
      <div class="halves">
        <Section
          title="Details"
          actions={addresses.length > 0 && <a href={withQuery("/networks", { to: id })}>Check reachability</a>}
        >
          <Facts
            facts={[
              ["Addresses", addresses.length ? addresses : "None"],
              [
                "Flavor",
                <>
                  <bdi>{flavor.original_name}</bdi> <small>{size(flavor)}</small>
                </>,
              ],
              ["Image", image ? <Name key="image" kind="image" id={image.id} /> : "It boots from a volume"],
              ["Key", server.key_name],
              ["Security groups", server.security_groups?.map((group) => group.name).join(", ")],
              [
                "Node",
                isOperator() && node && (
                  <a key="node" href={withQuery("/servers", { node })}>
                    {node}
                  </a>
                ),
              ],
              ["Project", isOperator() && <Name key="project" kind="project" id={server.tenant_id} />],
              ["Locked", server.locked && "Yes"],
              ["Created", <Ago key="created" at={server.created} />],
              ["Id", <code key="id">{id}</code>],
            ]}
          />
        </Section>
        <Placement server={server} />
      </div>
      <Section title="Volumes">
        <When loaded={volumes}>
          {(rows) => (
            <Table
              label="Its volumes"
              rows={rows}
              id={(it) => it.id}
              columns={volumeColumns(id)}
              empty="It has no volumes."
            />
          )}
        </When>
      </Section>
    </>
  );
}
