// One server.

import { useQuery } from "../lib/address";
import { formatReason, size } from "../lib/format";
import { compute, get, volume, withQuery } from "../lib/http";
import { useFetch } from "../lib/load";
import { addressesOf, type Server, type Volume } from "../lib/openstack";
import { isOperator, mayChange } from "../lib/session";
import { Detail, useResource } from "../parts/detail";
import { failure } from "../parts/fixes";
import { Explanation } from "../parts/jobs";
import { LocalList } from "../parts/list";
import { Facts, Section } from "../parts/page";
import { Ago, isHostUnreachable, Name, ServerState } from "../parts/values";
import { Console, Log } from "./server/guest";
import { History } from "./server/history";
import { jobsOf } from "./server/jobs";
import { Placement } from "./server/why";
import { volumeColumns, volumeJobs } from "./volumes";

export function ServerPage({ id, part }: { id: string; part: string }) {
  const loaded = useResource<Server>("server", id, [`server/${id}`, "floating IP", "liveness"]);
  const [{ seat: consoleType }] = useQuery(); // compatibility: the URL parameter's name
  const consoleCommand = `openstack console url show --${consoleType === "screen" ? "novnc" : "serial"} ${id}`;
  return (
    <Detail
      kind="server"
      id={id}
      part={part}
      loaded={loaded}
      command={`openstack server show ${id}${isOperator() ? `; mainstay why ${id}` : ""}`}
      status={(server) => <ServerState server={server} />}
      jobs={jobsOf}
      tabs={(server) => [
        ["", "Overview", <Overview server={server} />],
        ["history", "History", <History id={id} />, `openstack server event list ${id}`],
        mayChange() && ["log", "Log", <Log id={id} />, `openstack console log show ${id}`],
        mayChange() && ["console", "Console", <Console server={server} />, consoleCommand],
      ]}
    >
      {(server) => <Problems server={server} />}
    </Detail>
  );
}

function Problems({ server }: { server: Server }) {
  const { id, fault, status, tenant_id: project } = server;
  const steps = { label: "Show the failed step", to: `/servers/${id}/history`, anyRole: true };
  const text = fault && `${formatReason(fault.message)}.${fault.details ? ` Details: ${fault.details}` : ""}`;
  return (
    <>
      {text && (
        <p class="note bad">
          <Explanation error={Object.assign(failure(text, steps), { resource: id, project })} />
        </p>
      )}
      {isHostUnreachable(server) && (
        <p class="note bad">
          The server's host is unreachable. The server may still run; its last known status is {status}. Contact your
          operator if this lasts.
        </p>
      )}
    </>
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
            facts={{
              Addresses: addresses.length ? addresses : "None",
              Flavor: (
                <>
                  <bdi>{flavor.original_name}</bdi> <small>{size(flavor)}</small>
                </>
              ),
              Image: image ? <Name kind="image" id={image.id} /> : "Boots from a volume",
              "SSH key": server.key_name,
              "Security groups": server.security_groups?.map((group) => group.name).join(", "),
              Node: isOperator() && node && <Name kind="node" id={node} />,
              Project: isOperator() && <Name kind="project" id={server.tenant_id} />,
              Locked: server.locked && "Yes",
              Created: <Ago at={server.created} />,
              ID: <code>{id}</code>,
            }}
          />
        </Section>
        <Placement server={server} />
      </div>
      <LocalList
        title="Volumes"
        noun="volume"
        loaded={volumes}
        rows={volumes.value}
        columns={volumeColumns(id)}
        jobs={volumeJobs}
        empty="No volumes are attached."
      />
    </>
  );
}
