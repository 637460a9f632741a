// The certificates of a load balancer's listeners and pools, with their expiry.

import { cli, count, micros, nameList } from "../../lib/format";
import { getResource, titleOf, updateResource } from "../../lib/kinds";
import type { Job, Offers } from "../../parts/jobs";
import { LocalList } from "../../parts/list";
import { State } from "../../parts/values";
import { certificateFields, REFERENCE, secretName, storeCommand, withCertificate } from "./pasted";
import { type Balancer, type Certificate, type Listener, listenerName, type Pool } from "./types";

const DAY_MS = 86_400_000;
const WARNING_DAYS = 30;
const USAGES: Record<string, string> = {
  default: "default",
  sni: "by name (SNI)",
  client_ca: "CA of clients",
  client_crl: "revoked clients",
  client: "client certificate",
  ca: "CA of members",
  crl: "revoked members",
};

type Row = Certificate & { id: string; name: string; owner: string; listener: Listener | undefined };
type Change = (
  listener: Listener,
  reference: string,
) => { default_tls_container_ref?: string; sni_container_refs?: string[] };

function changeCommand(listener: Listener, change: Change): string {
  const { default_tls_container_ref: reference, sni_container_refs: others } = change(listener, REFERENCE);
  if (!others) return cli("loadbalancer listener set", { "default-tls-container-ref": reference }, listener.id);
  // The option takes all following words, so the listener precedes it.
  return cli(
    `loadbalancer listener ${others.length ? "set" : "unset"} ${listener.id}`,
    { "sni-container-refs": true },
    ...others,
  );
}

/** It reads the listener again, because its list of certificates may have changed while the dialog was open. */
const apply = async ({ id }: Listener, change: Change, reference: string) =>
  updateResource("listener", id, change(await getResource<Listener>("listener", id), reference));

function pasting(balancer: Balancer, listener: Listener, change: Change): Pick<Job, "fields" | "command" | "run"> {
  const name = secretName(balancer.name, listener.protocol_port);
  return {
    fields: certificateFields(),
    command: () => `${storeCommand(name)}\n${changeCommand(listener, change)}`,
    run: (values) => withCertificate(name, values, (reference) => apply(listener, change, reference)),
  };
}

const listOthers = (listener: Listener, reference: string) =>
  listener.sni_container_refs.filter((it) => it !== reference);

/** Replaces the SNI certificate with this reference, or else the default one. */
export const replacement = (balancer: Balancer, listener: Listener, sni?: string): Job => ({
  ...pasting(balancer, listener, (it, reference) =>
    sni ? { sni_container_refs: [...listOthers(it, sni), reference] } : { default_tls_container_ref: reference },
  ),
  label: "Replace certificate",
  note: "Open connections continue. The previous certificate remains in the project's secrets.",
  done: "Certificate replaced.",
});

export const addition = (balancer: Balancer, listener: Listener): Job => ({
  ...pasting(balancer, listener, (it, reference) => ({ sni_container_refs: [...it.sni_container_refs, reference] })),
  label: "Add certificate",
  note: "Clients that request one of its names get this certificate instead of the default one.",
  done: "Certificate added.",
});

function certificateJobs(balancer: Balancer, { listener, usage, ref }: Row): Offers {
  if (listener && usage === "default") return [replacement(balancer, listener)];
  if (!listener || usage !== "sni") return [];
  const without: Change = (it) => ({ sni_container_refs: listOthers(it, ref) });
  return [
    replacement(balancer, listener, ref),
    {
      label: "Remove",
      warning: "Clients that request its names get the default certificate.",
      removes: true,
      // Concurrent removals would overwrite each other's list.
      bulk: false,
      command: () => changeCommand(listener, without),
      run: () => apply(listener, without, ""),
      done: "Certificate removed.",
    },
  ];
}

function Expiry({ at }: { at: string }) {
  const date = new Date(micros(at) / 1000);
  const days = Math.ceil((date.getTime() - Date.now()) / DAY_MS);
  return (
    <>
      <div>
        <time dateTime={date.toISOString()} title={date.toLocaleString()}>
          {date.toLocaleDateString(undefined, { dateStyle: "medium" })}
        </time>
      </div>
      {days <= 0 && <State state="expired" tone="bad" />}
      {days > 0 && days <= WARNING_DAYS && <State state={`in ${count(days, "day")}`} tone="warn" />}
    </>
  );
}

const listRows = (part: Listener | Pool, owner: string, listener?: Listener): Row[] =>
  (part.tls_certificates ?? []).map((it) => ({
    ...it,
    id: `${part.id} ${it.usage} ${it.ref}`,
    name: nameList(it.names) || it.subject,
    owner: `${owner}, ${USAGES[it.usage] ?? it.usage}`,
    listener,
  }));

export function Certificates({
  balancer,
  listeners,
  pools,
}: {
  balancer: Balancer;
  listeners: Listener[];
  pools: Pool[];
}) {
  const rows = [
    ...listeners.flatMap((it) => listRows(it, listenerName(it), it)),
    ...pools.flatMap((it) => listRows(it, `Pool ${titleOf(it)}`)),
  ];
  if (!rows.length) return null;
  return (
    <LocalList
      title="Certificates"
      noun="certificate"
      rows={rows}
      sort="expires_at"
      jobs={(it) => certificateJobs(balancer, it)}
      empty=""
      columns={[
        { name: "Names", kind: "name", sort: "name", cell: (it) => <bdi>{it.name}</bdi> },
        { name: "Used by", kind: "wide", sort: "owner", cell: (it) => <bdi>{it.owner}</bdi> },
        { name: "Expires", sort: "expires_at", cell: (it) => (it.expires_at ? <Expiry at={it.expires_at} /> : "–") },
      ]}
    />
  );
}
