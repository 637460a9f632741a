// The overview page of a project: alerts, quota and the newest servers.

import { number } from "../lib/format";
import { compute } from "../lib/http";
import { useGet } from "../lib/load";
import type { Server } from "../lib/openstack";
import type { RouteProps } from "../lib/sections";
import { FACT_TOPICS } from "../lib/server-facts";
import { isOperator, mayChange } from "../lib/session";
import { type Alert, Alerts, alertsOf, FEW, failure, useServersIn } from "../parts/alerts";
import { JobButton } from "../parts/jobs";
import { Page, Section, When } from "../parts/page";
import { Meters, useQuota } from "../parts/quota";
import { ServerCounts } from "../parts/server-counts";
import { Table } from "../parts/table";
import { share } from "../parts/values";
import { lazily } from "../routes/lazily";
import { jobsOf } from "./server/jobs";
import { INSTALL_SERVER, NEW_SERVER, serverColumns } from "./servers";

const CellOverview = lazily(() => import("./cell-overview"))("CellOverview");

export const Overview = (props: RouteProps) => (isOperator() ? <CellOverview {...props} /> : <ProjectOverview />);

const GettingStarted = () => (
  <Section title="Get started">
    <p>
      This project has no servers yet. One form creates the first, with the network, router, SSH rule and floating IP
      that you need to log in.
    </p>
    <div class="actions start">
      <JobButton job={{ ...NEW_SERVER, label: "Create your first server" }} look="primary" />
      <JobButton job={INSTALL_SERVER} />
      <JobButton job={{ label: "Browse images", to: "/images" }} />
      <JobButton job={{ label: "Set up the CLI", to: "/project/credentials" }} />
    </div>
  </Section>
);

function ProjectOverview() {
  const [failed, resized, quota] = [useServersIn("ERROR"), useServersIn("VERIFY_RESIZE"), useQuota()];
  const newest = useGet<{ servers: Server[] }>(compute("servers/detail", { limit: FEW }), [
    "server",
    "floating IP",
    ...FACT_TOPICS,
  ]);
  const isNew = mayChange() && newest.value?.servers.length === 0;
  const tight = Object.values(quota.value ?? {}).filter((amount) => share(amount) >= 0.9);
  const concerns = [
    ...alertsOf(failed.value?.servers, "bad", failure),
    ...alertsOf(resized.value?.servers, "warn", () => "was resized. Confirm or revert the resize."),
    ...tight.map(
      ({ name, used, limit, shown = number }): Alert => [
        name,
        "warn",
        `${name}: ${shown(used)} of ${shown(limit)} are in use. Delete some, or ask an administrator for more.`,
      ],
    ),
  ];
  return (
    <Page
      title="Overview"
      command="openstack server list; openstack quota show --usage"
      beside={
        !isNew && (
          <small>
            Servers: <ServerCounts />
          </small>
        )
      }
      actions={<JobButton job={NEW_SERVER} look={isNew ? "" : "primary"} />}
    >
      {isNew && <GettingStarted />}
      {(!isNew || concerns.length > 0) && <Alerts concerns={concerns} from={[failed, resized, quota]} />}
      <Section title="Quota" actions={<a href="/project">All quotas</a>}>
        <When loaded={quota}>{(it) => <Meters amounts={[it.instances, it.cores, it.ram, it.gigabytes]} />}</When>
      </Section>
      {!isNew && (
        <Section title="Newest servers" actions={<a href="/servers">All servers</a>}>
          <When loaded={newest}>
            {({ servers }) => (
              <Table
                label="Newest servers"
                noun="server"
                rows={servers}
                columns={serverColumns()}
                jobs={jobsOf}
                empty="This project has no servers yet."
              />
            )}
          </When>
        </Section>
      )}
    </Page>
  );
}
