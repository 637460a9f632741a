// The project's secrets and containers in the built-in key manager. Payloads are never loaded.

import { capital, cli, dateTime, micros, nameList } from "../lib/format";
import { get, keyManager, pathOfReference, remove } from "../lib/http";
import { titleOf } from "../lib/kinds";
import { listResources } from "../lib/lists";
import { useFetch } from "../lib/load";
import { mayChange, me } from "../lib/session";
import type { Job } from "../parts/jobs";
import { LocalList } from "../parts/list";
import { Page } from "../parts/page";
import { Ago } from "../parts/values";
import type { Listener, Pool } from "./balancers/types";

interface Item {
  name: string | null;
  created: string;
  consumers: unknown[];
  secret_ref?: string;
  secret_type?: string;
  expiration?: string | null;
  container_ref?: string;
  type?: string;
  secret_refs?: { secret_ref: string }[];
}

type Row = Item & { id: string; reference: string; served?: string | undefined };

const PAGE_MAX = 100;

const idIn = (reference: string) => reference.replace(/.*\/(?=.)|\/$/g, "");

async function loadRows(plural: "secrets" | "containers", offset = 0): Promise<Row[]> {
  const page = await get<Record<typeof plural, Item[]> & { next?: string }>(
    keyManager(plural, { limit: PAGE_MAX, offset }),
  );
  const rows = page[plural].map((it) => {
    const reference = it.secret_ref ?? it.container_ref ?? "";
    return { ...it, reference, id: idIn(reference) };
  });
  return page.next ? rows.concat(await loadRows(plural, offset + PAGE_MAX)) : rows;
}

/** Adds the names of the certificates that load balancers use, since renewals leave several secrets with one name. */
async function loadAll(): Promise<Row[]> {
  const query = { project_id: me().project?.id, limit: 1000 };
  const lists = await Promise.all([loadRows("secrets"), loadRows("containers")]);
  const users = await Promise.all([listResources<Listener>("listener", query), listResources<Pool>("pool", query)]);
  const certificates = users.flat().flatMap((it) => it.tls_certificates ?? []);
  const served = new Map(certificates.map((it) => [idIn(it.ref), nameList(it.names) || it.subject]));
  for (const { id, secret_refs = [] } of lists[1]) {
    const names = served.get(id);
    if (names) for (const entry of secret_refs) served.set(idIn(entry.secret_ref), names);
  }
  return lists.flat().map((it) => ({ ...it, served: served.get(it.id) }));
}

const describeType = (it: Row) => capital(it.secret_type ?? `${it.type} container`);

const deletion = (it: Row): Job => ({
  label: "Delete",
  warning: "This cannot be undone. Load balancers retain their own copy, and the secrets of a container remain.",
  note: (it.consumers.length > 0 || it.served) && "It is in use. Requests that name it again will fail.",
  removes: true,
  command: () => cli(it.container_ref ? "secret container delete" : "secret delete", {}, it.reference),
  run: () => remove(pathOfReference(it.reference)),
  done: `${titleOf(it)} deleted.`,
});

function SecretList() {
  const loaded = useFetch("secrets", ["secret", "secret container", "load balancer"], loadAll);
  return (
    <LocalList
      label="Secrets"
      noun="secret"
      rows={loaded.value}
      loaded={loaded}
      jobs={(it) => [deletion(it)]}
      empty="The certificates that you add to a load balancer are stored here, encrypted."
      columns={[
        { name: "Name", kind: "name", sort: "name", cell: (it) => <bdi>{titleOf(it)}</bdi> },
        { name: "Type", kind: "wide", sort: describeType, cell: describeType },
        { name: "In load balancers", kind: "wide", sort: "served", cell: (it) => <bdi>{it.served ?? "–"}</bdi> },
        { name: "Stored until", kind: "wider", cell: (it) => (it.expiration ? dateTime(micros(it.expiration)) : "–") },
        { name: "Created", sort: "created", cell: (it) => <Ago at={it.created} /> },
      ]}
    />
  );
}

export const Secrets = () => (
  <Page title="Secrets" command={cli("secret list")}>
    {mayChange() ? <SecretList /> : <p class="note">Only the members of a project can list its secrets.</p>}
  </Page>
);
