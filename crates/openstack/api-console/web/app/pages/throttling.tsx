// The projects and other clients that were recently delayed or refused.

import type { Status } from "../lib/cell";
import { capital, number, span } from "../lib/format";
import { cell } from "../lib/http";
import { linkTo } from "../lib/kinds";
import { useGet, usePolling } from "../lib/load";
import type { LimitedClient } from "../lib/throttling";
import { LocalList } from "../parts/list";
import { Message } from "../parts/message";
import { Page } from "../parts/page";
import { Ago } from "../parts/values";

/** The cause of each limit, by the start of its name. */
const CAUSES = Object.entries({
  "api-share": "It sends more than its share of requests.",
  "api-capacity": "The API is overloaded, or the store stalls.",
  backlog: "It has too many unfinished operations.",
  "operation-turns": "Its operations wait for a coordinator or the store.",
  "node-commands": "Its operations wait for slow nodes.",
  connections: "It has too many connections.",
  "rpc-": "A process has too many calls.",
  "limits.": "It has too many stored records.",
  "store-": "The store is full, or nearly full.",
});

function Client({ kind, id, name }: LimitedClient) {
  const text = name ? <bdi>{name}</bdi> : <Message text={id} />;
  const href = name && (kind === "project" || kind === "user") && linkTo(kind, id);
  return href ? <a href={href}>{text}</a> : text;
}

export function Throttling() {
  const loaded = useGet<Status>(cell("status"), []);
  const rows = loaded.value?.limited;
  // Limits write nothing to the store.
  usePolling(loaded, JSON.stringify(rows ?? []));
  return (
    <Page title="Throttling" command="mainstay status">
      <LocalList
        title="Throttled in the last two minutes"
        scope=""
        loaded={loaded}
        rows={rows}
        id={(it) => `${it.limit} ${it.kind} ${it.id}`}
        texts={(it) => [it.name, it.id, it.limit]}
        sort="-refused"
        empty="No project was throttled. Under overload, busy projects are delayed first and then refused, so that the others keep their share."
        columns={[
          { name: "Client", kind: "name", sort: (it) => it.name || it.id, cell: (it) => <Client {...it} /> },
          { name: "Type", kind: "wider", sort: "kind", cell: (it) => capital(it.kind) },
          {
            name: "Limit",
            kind: "text",
            sort: "limit",
            cell: ({ limit }) => (
              <>
                <code>{limit}</code> <small>{CAUSES.find(([start]) => limit.startsWith(start))?.[1]}</small>
              </>
            ),
          },
          { name: "Refused", kind: "number", sort: "refused", cell: (it) => number(it.refused) },
          { name: "Delayed", kind: "number wide", sort: "delayed", cell: (it) => number(it.delayed) },
          {
            name: "Longest wait",
            kind: "number wider",
            sort: "longest_wait_us",
            cell: (it) => (it.delayed ? span(it.longest_wait_us) : "–"),
          },
          { name: "Since", kind: "number wide", sort: "since_us", cell: (it) => <Ago at={it.since_us} /> },
        ]}
      />
    </Page>
  );
}
