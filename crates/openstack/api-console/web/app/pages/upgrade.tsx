// The progress of an upgrade: format level, releases, blockers and the next step.

import { capital, count, number } from "../lib/format";
import { cell } from "../lib/http";
import { useGet } from "../lib/load";
import { UPGRADE_TOPICS, type Upgrade as UpgradeStatus } from "../lib/upgrade";
import { LocalList } from "../parts/list";
import { Message } from "../parts/message";
import { Copyable, Page, Section, Tile, When } from "../parts/page";
import { State } from "../parts/values";

const BLOCKERS_MAX = 10;

export function Upgrade() {
  const loaded = useGet<UpgradeStatus>(cell("upgrade"), UPGRADE_TOPICS);
  return (
    <Page title="Upgrade" command="mainstay upgrade status">
      <When loaded={loaded}>
        {({ format, newest_format, processes, blockers, next_step }) => {
          const releases = new Set(processes.map((it) => it.release));
          const command = next_step.match(/`(mainstay .*?)`/)?.[1];
          return (
            <>
              <div class="tiles">
                <Tile name="Format level" figure={format}>
                  {format < newest_format ? `${newest_format} after the upgrade` : "the newest"}
                </Tile>
                {[...releases].map((release) => (
                  <Tile key={release} name="Release" figure={release.split(/[ +]/)[0] || "Unknown"}>
                    {number(processes.filter((it) => it.release === release).length)} of{" "}
                    {count(processes.length, "process", "processes")}
                  </Tile>
                ))}
              </div>
              <Section title="Next step">
                {next_step.startsWith("none") ? (
                  <p class="verdict good">The upgrade is finished.</p>
                ) : (
                  <p>
                    <Message text={capital(next_step)} />.
                  </p>
                )}
                {command && <Copyable text={command} name="the next command" />}
              </Section>
              {blockers.length > 0 && (
                <Section title="Blockers">
                  <ul class="concerns">
                    {blockers.slice(0, BLOCKERS_MAX).map((text) => (
                      <li key={text} class="warn">
                        <Message text={text} />
                      </li>
                    ))}
                    {blockers.length > BLOCKERS_MAX && (
                      <li class="warn">{number(blockers.length - BLOCKERS_MAX)} more</li>
                    )}
                  </ul>
                </Section>
              )}
              <LocalList
                title="Processes"
                scope=""
                rows={processes}
                id={(it) => it.identity}
                search="Filter by name or release"
                texts={(it) => [it.identity, it.release]}
                sort="format"
                empty="No process is known."
                columns={[
                  { name: "Process", kind: "name", sort: "identity", cell: (it) => <Message text={it.identity} /> },
                  {
                    name: "Status",
                    sort: "connected",
                    cell: (it) => <State state={it.connected ? "online" : "offline"} />,
                  },
                  { name: "Release", sort: "release", cell: (it) => it.release || "Unknown" },
                  { name: "Newest format", kind: "number wide", sort: "format", cell: (it) => it.format || "Unknown" },
                ]}
              />
            </>
          );
        }}
      </When>
    </Page>
  );
}
