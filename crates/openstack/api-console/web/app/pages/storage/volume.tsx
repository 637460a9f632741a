// The page of a volume: details, failures, backup schedule, snapshots and backups.

import { cli, gib } from "../../lib/format";
import { remove, volume } from "../../lib/http";
import { listResources } from "../../lib/lists";
import { useFetch, useGet } from "../../lib/load";
import type { Volume } from "../../lib/openstack";
import { policyOf } from "../../lib/schedule";
import type { RouteProps } from "../../lib/sections";
import { Detail } from "../../parts/detail";
import { JobButton } from "../../parts/jobs";
import { Message } from "../../parts/message";
import { Facts, Problem, Section } from "../../parts/page";
import { Ago, Name } from "../../parts/values";
import { CopiesOf } from "./copies";
import { commonFacts } from "./parts";
import { Schedule } from "./schedule";
import type { Copy, VolumeMessage } from "./types";
import { volumeJobs } from "./volume-jobs";

/** The latest failed operations, which include skipped backups. */
function Failures({ id }: { id: string }) {
  const path = volume("messages", { resource_uuid: id, limit: 3 });
  const { value } = useGet<{ messages: VolumeMessage[] }>(path, ["volume message"]);
  return (
    <>
      {value?.messages.map((it) => (
        <p key={it.id} class="note bad">
          <Message text={it.user_message} />{" "}
          <small>
            <Ago at={it.created_at} />
          </small>{" "}
          <JobButton
            look="quiet"
            job={{
              label: "Dismiss",
              command: () => cli("--os-volume-api-version 3.3 volume message delete", {}, it.id),
              run: () => remove(volume(`messages/${it.id}`)),
              done: "",
            }}
          />
        </p>
      ))}
    </>
  );
}

function VolumeSchedule({ of }: { of: Volume }) {
  const { value, error } = useFetch(policyOf(of) ? of.id : undefined, ["volume", "backup schedule"], () =>
    listResources<Copy>("backup", { volume_id: of.id, limit: 50 }),
  );
  const last = value?.find((it) => it.metadata.backup_type === "scheduled");
  return (
    <Schedule kind="volume" of={of} last={last}>
      <Problem error={error} />
      {last?.fail_reason && (
        <p class="note bad">
          <Message text={last.fail_reason} />
        </p>
      )}
    </Schedule>
  );
}

function Details({ of: it }: { of: Volume }) {
  const [attachment, image] = [it.attachments[0], it.volume_image_metadata?.image_id];
  const traits = [it.bootable === "true" && "bootable", it.encrypted && "encrypted"];
  return (
    <Section title="Details">
      <Facts
        facts={{
          Size: [gib(it.size), ...traits].filter(Boolean).join(", "),
          "Attached to": attachment ? (
            <>
              <Name kind="server" id={attachment.server_id} /> <code>{attachment.device}</code>
            </>
          ) : (
            "No server"
          ),
          Type: <bdi>{it.volume_type.replace("__DEFAULT__", "Default")}</bdi>,
          Image: image && <Name kind="image" id={image} />,
          Snapshot: it.snapshot_id && <Name kind="snapshot" id={it.snapshot_id} />,
          Location: it["os-vol-host-attr:host"],
          ...commonFacts(it),
        }}
      />
    </Section>
  );
}

export const VolumePage = ({ id }: RouteProps) => (
  <Detail<Volume> kind="volume" id={id} jobs={volumeJobs}>
    {(it) => (
      <>
        <Failures id={id} />
        <div class="halves">
          <Details of={it} />
          <VolumeSchedule of={it} />
        </div>
        <CopiesOf kind="snapshot" volume={it} title="Snapshots" />
        <CopiesOf kind="backup" volume={it} title="Backups" />
      </>
    )}
  </Detail>
);
