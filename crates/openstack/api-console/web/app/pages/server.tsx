// One server.

import { cli, formatReason, nameList, operatorCli, size } from "../lib/format";
import { withQuery } from "../lib/http";
import { addressesOf, type Server } from "../lib/openstack";
import type { RouteProps } from "../lib/sections";
import { FACT_TOPICS } from "../lib/server-facts";
import { isOperator, mayChange } from "../lib/session";
import { Detail, useResource } from "../parts/detail";
import { ServerGraphs } from "../parts/graph";
import { JobButton } from "../parts/jobs";
import { Message } from "../parts/message";
import { Facts, Section } from "../parts/page";
import { Ago, isHostUnreachable, Name, ServerState } from "../parts/values";
import { Connect } from "./server/connect";
import { Console, Log, useIsScreen } from "./server/guest";
import { History } from "./server/history";
import { isUnbuilt, jobsOf } from "./server/jobs";
import { Labels } from "./server/labels";
import { Networking } from "./server/networking";
import { ProtectionSection } from "./server/protection";
import { Snapshots } from "./server/snapshots";
import { Volumes } from "./server/volumes";
import { Placement } from "./server/why";
import { ServerBackups } from "./storage/server-backups";

export function ServerPage({ id, part }: RouteProps) {
  const loaded = useResource<Server>("server", id, [`server/${id}`, "floating IP", "liveness", ...FACT_TOPICS]);
  const isScreen = useIsScreen(loaded.value);
  const command = (words: string) => cli(words, {}, id);
  return (
    <Detail<Server>
      kind="server"
      id={id}
      part={part}
      loaded={loaded}
      status={(server) => <ServerState server={server} />}
      jobs={jobsOf}
      tabs={(server) => [
        ["", "Overview", <Overview key={id} server={server} />],
        ["networking", "Networking", <Networking key={id} server={server} />, command("port list --server")],
        ["volumes", "Disks", <Volumes key={id} server={server} />, command("server volume list")],
        ["snapshots", "Snapshots", <Snapshots key={id} server={server} />, operatorCli("server snapshots", {}, id)],
        [
          "backups",
          "Backups",
          <ServerBackups key={id} server={server} />,
          cli("image list", { property: `instance_uuid=${id}` }),
        ],
        mayChange() && [
          "console",
          "Console",
          <Console key={id} server={server} />,
          command(`console url show --${isScreen ? "novnc" : "serial"}`),
        ],
        mayChange() && ["log", "Log", <Log key={id} id={id} />, command("console log show")],
        ["metadata", "Tags and metadata", <Labels key={id} server={server} />],
        ["history", "History", <History key={id} id={id} />, command("server event list")],
        [
          "placement",
          "Placement",
          <Placement key={id} server={server} />,
          isOperator() ? `mainstay why ${server.id}` : command("server show"),
        ],
      ]}
    >
      {(server) => <Problems server={server} />}
    </Detail>
  );
}

function Problems({ server }: { server: Server }) {
  const { id, name, image, fault } = server;
  const again = withQuery("/servers/new", { name, image: image ? image.id : "" });
  return (
    <>
      {(fault || server.status === "ERROR") && (
        <div class="note bad stack">
          <p>
            <bdi>
              <Message text={formatReason(fault?.message ?? "The server has failed")} />
            </bdi>
            .{" "}
            {isUnbuilt(server)
              ? "It is on no host, so it cannot be started. Delete it, and create a new one."
              : "If its disks are intact, a hard reboot starts it again. Otherwise roll it back to one of its backups."}
          </p>
          {fault?.details && (
            <p>
              Details: <bdi>{fault.details}</bdi>
            </p>
          )}
          <div class="actions start">
            <JobButton job={isUnbuilt(server) && { label: "Create again", to: again }} />
            <a href={`/servers/${id}/history`}>Show the failed step</a>
          </div>
        </div>
      )}
      {isHostUnreachable(server) && (
        <p class="note bad">
          The server's host is unreachable. The server may still run; its last known status is {server.status}.{" "}
          {isOperator() ? (
            <Name kind="node" id={server["OS-EXT-SRV-ATTR:host"]} />
          ) : (
            "Contact your operator if this lasts."
          )}
        </p>
      )}
    </>
  );
}

function Overview({ server }: { server: Server }) {
  const { id, flavor, image, "OS-EXT-SRV-ATTR:host": node } = server;
  const addresses = addressesOf(server).map((it) => (
    <div key={it.network + it.address}>
      <code>{it.address}</code>{" "}
      <small>
        <bdi>{it.isFloating ? "floating" : it.network}</bdi>
      </small>
    </div>
  ));
  return (
    <>
      {!isUnbuilt(server) && (
        <>
          <Connect server={server} />
          <ProtectionSection server={server} />
          <ServerGraphs id={id} />
        </>
      )}
      <Section
        title="Details"
        actions={addresses.length > 0 && <a href={withQuery("/networks", { to: id })}>Check reachability</a>}
      >
        <div class="halves">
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
              "Security groups": nameList(new Set(server.security_groups?.map((group) => group.name))),
            }}
          />
          <Facts
            facts={{
              Node: isOperator() && node && <Name kind="node" id={node} />,
              Project: isOperator() && <Name kind="project" id={server.tenant_id} />,
              Tags: nameList(server.tags),
              Locked: server.locked && "Yes",
              Created: <Ago at={server.created} />,
              ID: <code>{id}</code>,
            }}
          />
        </div>
      </Section>
    </>
  );
}
