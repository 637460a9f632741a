// The download of a support bundle.

import { useQuery } from "../lib/address";
import { download } from "../lib/download";
import { bytes, option } from "../lib/format";
import { CSRF_HEADER, cell, errorOf, unauthorized } from "../lib/http";
import { type Field, Fields, submitted } from "../parts/fields";
import { useSubmit } from "../parts/jobs";
import { notify } from "../parts/notices";
import { Page, Problem, Section } from "../parts/page";

const FIELDS: Field[] = [
  {
    name: "since",
    label: "Since",
    optional: true,
    placeholder: "1h",
    hint: "An age such as 30m, 2h or 7d, or a date and time in UTC.",
  },
  {
    name: "server",
    label: "Server",
    optional: true,
    placeholder: "All servers",
    hint: "A name or ID, also of a deleted server.",
  },
  {
    name: "timeout",
    label: "Timeout",
    kind: "number",
    max: 30,
    optional: true,
    placeholder: "10",
    hint: "The seconds that each process has to respond.",
  },
];

async function collect(path: string): Promise<void> {
  const response = await fetch(path, { method: "POST", headers: CSRF_HEADER });
  if (response.status === 401) unauthorized.value++;
  if (!response.ok) throw await errorOf(response);
  const archive = await response.blob();
  const name = response.headers.get("content-disposition")?.split('"')[1] ?? "mainstay-bundle.tar.gz";
  download(name, archive, archive.type);
  notify(`Downloaded ${name} (${bytes(archive.size)}).`);
}

export function Support() {
  const [query, change] = useQuery();
  const { since, server, timeout } = submitted(FIELDS, query);
  const { submit, isBusy, error } = useSubmit(() => collect(cell("bundle", { since, server, timeout })));
  const options = option("since", since) + option("server", server) + option("timeout", timeout);
  return (
    <Page title="Support" command={`mainstay bundle --to bundle.tar.gz${options}`}>
      <div class="halves">
        <Section title="Support bundle">
          <p>One archive with the diagnostics of all processes, to attach to a bug report.</p>
          <form class="stack" onSubmit={submit}>
            <Fields fields={FIELDS} values={query} onChange={change} />
            <Problem error={error} />
            <div class="actions start">
              <button type="submit" class="primary" aria-disabled={isBusy}>
                {isBusy ? "Collecting…" : "Download bundle"}
              </button>
            </div>
          </form>
        </Section>
        <Section title="Content">
          <p>
            <strong>Included:</strong> Logs, traces, configuration and versions. Running and failed operations. Records
            of nodes and of failed and recent servers, with names, addresses and security group rules.
          </p>
          <p>
            <strong>Excluded:</strong> Passwords, tokens, keys and credentials. User data, metadata and descriptions.
            Guests' disks, memory and consoles. Image data. The audit log.
          </p>
          <p class="note warn">
            A bundle describes your network, so treat it as confidential. A secret in a name or in the output of a fence
            program is not removed.
          </p>
        </Section>
      </div>
    </Page>
  );
}
