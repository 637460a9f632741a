// The results of a set-up and of a login test.

import { capital, nameList } from "../../lib/format";
import { Message } from "../../parts/message";
import { Facts } from "../../parts/page";
import { State } from "../../parts/values";

export interface Grant {
  group: string;
  role: string;
  project: string;
}

export interface SetupOutcome {
  changes: string[];
  warnings: string[];
}

export interface LoginReport {
  passed: boolean;
  attributes: { name: string; values: string[] }[];
  rules: { number: number; matched: boolean; detail: string }[];
  user: string;
  groups: string[];
  roles: Grant[];
  operator_role: string;
  problems: { cause: string; fix: string }[];
}

const toSentence = (text: string) => capital(text).replace(/[^.?!]$/, "$&.");

const toLines = (texts: string[]) =>
  texts.length > 0 &&
  texts.map((text) => (
    <div key={text}>
      <bdi>{text}</bdi>
    </div>
  ));

export const Outcome = ({ changes, warnings }: SetupOutcome) => (
  <>
    {warnings.map((text) => (
      <p key={text} class="note warn">
        <Message text={toSentence(text)} />
      </p>
    ))}
    {changes.length > 0 && <div>{toLines(changes.map(toSentence))}</div>}
  </>
);

export function TestReport({ report, attributes }: { report: LoginReport; attributes: string }) {
  const roles = report.roles.map((it) => `${it.role} on ${it.project}${it.group && `, through ${it.group}`}`);
  const rules = report.rules.map(
    (it) => `Rule ${it.number}  ${it.matched ? "matches" : "does not match"}: ${it.detail}`,
  );
  return (
    <>
      <State state={report.passed ? "passed" : "failed"} tone={report.passed ? "good" : "bad"} />
      <Outcome
        changes={[]}
        warnings={report.problems.map((it) => `${toSentence(it.cause)} ${capital(it.fix)}`.trim())}
      />
      <Facts
        facts={{
          User: report.user && <bdi>{report.user}</bdi>,
          Groups: nameList(report.groups),
          Roles: toLines(roles),
          "Operator role": capital(report.operator_role),
          Rules: toLines(rules),
          [attributes]: toLines(report.attributes.map((it) => `${it.name}: ${nameList(it.values)}`)),
        }}
      />
    </>
  );
}
