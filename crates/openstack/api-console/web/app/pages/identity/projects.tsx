// All projects, and the page of one.

import { cli, option } from "../../lib/format";
import { withQuery } from "../../lib/http";
import { linkTo } from "../../lib/kinds";
import { labelOf, type RouteProps } from "../../lib/sections";
import { nameColumn } from "../../parts/columns";
import { Detail } from "../../parts/detail";
import { failure } from "../../parts/fixes";
import type { Job, Offers } from "../../parts/jobs";
import { ListPage } from "../../parts/list";
import { Facts, Section } from "../../parts/page";
import { creation, NAME } from "../../parts/standard-jobs";
import { Name } from "../../parts/values";
import { chooseTime } from "../deleted";
import { Usage } from "../usage";
import { Assignments, assignmentsCommand, granting } from "./assignments";
import {
  type Account,
  DESCRIPTION,
  DOMAIN,
  DOMAIN_COLUMN,
  ENABLED,
  ENABLED_FILTER,
  editing,
  enabledState,
  erasure,
  isOperatorAccount,
  operatorNote,
  textColumn,
  toggling,
} from "./common";
import { purgeProject } from "./project-purge";
import { loadQuotas, Quotas } from "./quotas";

type Project = Account & { parent_id: string };

/** The sections with resources that would outlive their project, by the name of their quota. */
const OWNED: Record<string, string> = {
  instances: "servers",
  volumes: "volumes",
  backups: "backups",
  network: "networks",
  router: "routers",
  floatingip: "floating-ips",
  loadbalancer: "load-balancers",
};
/** The quotas of what any project has, or its users own. Any other usage prevents the deletion. */
const AUTOMATIC = ["security_group", "security_group_rule", "key_pairs"];
const listOf = (section: string, project: string) => withQuery(`/${section}`, { project });

export const newProject: Job = {
  ...creation(
    "project",
    [NAME, DESCRIPTION, DOMAIN],
    ({ description, domain }) => ({ description, domain_id: domain }),
    ({ description, domain }) => ({ description, domain }),
  ),
  next: ({ id }: Account) => linkTo("project", id),
};

function projectDeletion(project: Account): Job {
  const job = erasure(
    "project",
    project,
    "Its role assignments, quotas, secrets and application credentials are deleted. Its images remain.",
  );
  return {
    ...job,
    confirm: true,
    // The API would leave them running without an owner.
    async run(values) {
      const left = (await loadQuotas(project.id)).filter(({ key, used }) => used && !AUTOMATIC.includes(key));
      if (!left.length) return job.run(values);
      throw failure(
        `The project still has resources (${left.map((it) => `${it.name}: ${it.used}`).join(", ")}). Delete them first.`,
        { ...purgeProject(project.id), subject: project.name },
        ...left
          .filter(({ key }) => OWNED[key])
          .map(({ key, name }) => ({ label: name, to: listOf(OWNED[key] ?? "", project.id) })),
      );
    },
  };
}

const jobs = (it: Account): Offers => [
  { ...granting("project", it.id), bulk: true },
  editing("project", it),
  toggling("project", it, "Its members lose access at once. Its servers keep running."),
  !isOperatorAccount(it) && purgeProject(it.id),
  !isOperatorAccount(it) && { ...chooseTime(it.id), label: "Restore" },
  !isOperatorAccount(it) && projectDeletion(it),
];

export const Projects = () => (
  <ListPage<Account>
    kind="project"
    create={newProject}
    jobs={jobs}
    filters={[ENABLED_FILTER]}
    empty="A project holds the resources of a team."
    columns={[nameColumn("project"), ENABLED, textColumn("Description", "description"), DOMAIN_COLUMN]}
  />
);

function Overview({ project }: { project: Project }) {
  const { id, description, domain_id, parent_id } = project;
  return (
    <>
      <div class="halves">
        <Section title="Details">
          <Facts
            facts={{
              Description: description,
              Domain: <Name kind="domain" id={domain_id} />,
              Parent: parent_id !== domain_id && <Name kind="project" id={parent_id} />,
              ID: <code>{id}</code>,
            }}
          />
        </Section>
        <Section title="Resources">
          <div class="actions start">
            {[...Object.values(OWNED), "images", "audit"].map((section) => (
              <a key={section} class="button" href={listOf(section, id)}>
                {labelOf(section)}
              </a>
            ))}
          </div>
        </Section>
      </div>
      <Quotas project={id} />
    </>
  );
}

export const ProjectPage = ({ id, part }: RouteProps) => (
  <Detail<Project>
    kind="project"
    id={id}
    part={part}
    status={enabledState}
    jobs={jobs}
    tabs={(it) => [
      ["", "Overview", <Overview project={it} />, cli("quota show", { usage: true }, id)],
      ["members", "Members", <Assignments side="project" id={id} />, assignmentsCommand("project", id)],
      ["usage", "Usage", <Usage project={id} />, `mainstay usage${option("project", id)}`],
    ]}
  >
    {(it) => operatorNote("project", it)}
  </Detail>
);
