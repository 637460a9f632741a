// A server's SSH command, and what it lacks for a login.

import { admitsSsh, externalNetworks } from "../../lib/connectivity";
import { getResource } from "../../lib/kinds";
import { useFetch } from "../../lib/load";
import { addressesOf, type Server } from "../../lib/openstack";
import { factsOf } from "../../lib/server-facts";
import { type ImageFacts, imageFacts, loginUser } from "../../lib/sizing";
import { JobButton, type Offers, offeredFor } from "../../parts/jobs";
import { Copyable, Problem, Section } from "../../parts/page";
import { volumeIds } from "./disk-jobs";
import { rebuild } from "./jobs";
import { addFloatingIp, allowSsh, attachInterface } from "./network-jobs";
import { useNetworking } from "./networking";

async function bootImage(server: Server): Promise<ImageFacts> {
  if (server.image) return imageFacts(server.image.id);
  const volumes = await Promise.all(
    volumeIds(server).map((id) => getResource<{ volume_image_metadata?: ImageFacts }>("volume", id)),
  );
  return volumes.find((it) => it.volume_image_metadata)?.volume_image_metadata ?? {};
}

/** An installed system has users of its own, and takes no SSH key from the cloud. */
const ThroughScreen = ({ server }: { server: Server }) => (
  <Section
    title="Connect"
    actions={<JobButton job={{ label: "Open the screen", to: `/servers/${server.id}/console` }} />}
  >
    <p>Log in as a user of the installed system. For access over the network, open its ports under Networking.</p>
  </Section>
);

export const Connect = ({ server }: { server: Server }) =>
  factsOf(server).prefers_screen && !server.key_name ? (
    <ThroughScreen server={server} />
  ) : (
    <ThroughSsh server={server} />
  );

function ThroughSsh({ server }: { server: Server }) {
  const image = useFetch(server.image ? server.image.id : `${volumeIds(server)}`, [], () => bootImage(server));
  const external = useFetch("", ["network"], externalNetworks).value;
  const networking = useNetworking(server);
  const { ports = [], addresses = [], groups = [] } = networking.value ?? {};
  const [best] = addressesOf(server);
  const user = image.value && loginUser(image.value);
  const port = ports.find(
    ({ id, fixed_ips }) =>
      fixed_ips.some((it) => it.ip_address === best?.address) ||
      addresses.some((it) => it.port_id === id && it.floating_ip_address === best?.address),
  );
  const isClosed =
    port?.port_security_enabled &&
    !groups.some(
      (group) =>
        port.security_groups.includes(group.id) &&
        group.security_group_rules.some((it) => admitsSsh(it, `IPv${best?.version}`)),
    );
  const isBuilding = server.status === "BUILD";
  const notes: [unknown, string, string, Offers[0]?][] = [
    [isBuilding, "busy", "The server is being built."],
    [/SHUTOFF|PAUSED|SUSPENDED|SHELVED/.test(server.status), "idle", "The server is not running."],
    [!best && !isBuilding, "warn", "The server has no address.", attachInterface(server)],
    [
      best && !best.isFloating && external,
      "warn",
      "Without a floating IP, this address may be reachable only from its network.",
      !!external?.length && addFloatingIp(server),
    ],
    [isClosed, "warn", "No security group opens port 22.", best?.version === 4 && allowSsh(server)],
    [
      !server.key_name,
      "warn",
      "The server has no SSH key. Log in at its console, or rebuild it with a key.",
      rebuild(server),
    ],
    [
      best && image.value && !user,
      "idle",
      "Replace USER with the image's default user. The image property os_admin_user sets it.",
    ],
  ];
  const shown = notes.filter(([applies]) => applies);
  return (
    <Section title="Connect">
      {best && (image.value || image.error) && (
        <div class="ssh">
          <Copyable text={`ssh ${user ?? "USER"}@${best.address}`} name="the SSH command" />
        </div>
      )}
      <Problem error={networking.error} />
      {shown.length > 0 && (
        <ul class="concerns">
          {shown.map(([, tone, text, job]) => (
            <li key={text} class={tone}>
              {text} <JobButton job={offeredFor(server, [job])[0]} look="quiet" />
            </li>
          ))}
        </ul>
      )}
    </Section>
  );
}
