// The user's own account: its password and its second factor.

import { ACCOUNT, type OwnAccount, SOURCES, useAccount } from "../lib/account";
import { capital, cli, count, dateTime, micros, nameList } from "../lib/format";
import { post, send } from "../lib/http";
import { me, replaceToken } from "../lib/session";
import { type Job, JobButton } from "../parts/jobs";
import { Facts, Page, Section, When } from "../parts/page";
import { CURRENT_PASSWORD, NEW_PASSWORD } from "../parts/password-fields";
import { State } from "../parts/values";
import { enrolment, NEW_RECOVERY_CODES } from "./account/enrolment";

const PASSWORD_CHANGE: Job = {
  label: "Change password",
  anyRole: true,
  fields: [CURRENT_PASSWORD, ...NEW_PASSWORD],
  note: <small>Your other sessions and tokens end. Application credentials remain valid.</small>,
  command: () => cli("user password set"),
  run: ({ password, new_password }) => replaceToken(() => post(`${ACCOUNT}/password`, { password, new_password })),
  done: "Password changed.",
};

const FACTOR_REMOVAL: Job = {
  label: "Remove second factor",
  anyRole: true,
  removes: true,
  warning: "Your password alone will be enough to log in. Your other sessions end.",
  fields: [CURRENT_PASSWORD],
  command: () => "",
  run: ({ password }) => replaceToken(() => send("DELETE", `${ACCOUNT}/second-factor`, { password })),
  done: "Second factor removed.",
};

function explainUnchangeable({ source }: OwnAccount): string {
  if (me().is_emergency) return "This is an emergency login, which has no password or second factor of its own.";
  if (source === "ldap") return "Your company's directory manages your password. Change it there.";
  if (source === "federation")
    return "Your identity provider manages your password and second factor. Change them there.";
  return "Log in with your password to change it or your second factor.";
}

function LocalLogin({ account }: { account: OwnAccount }) {
  const { password_expires_at: expires, has_second_factor: hasFactor, is_second_factor_required: isRequired } = account;
  const isBuiltIn = me().user.name === "admin" && me().user.domain === "Default";
  return (
    <>
      {isBuiltIn && (
        <p class="note warn">
          The cell's own <code>clouds.yaml</code> and <code>openrc</code> have this user's password. They stop working
          if you change it or add a second factor.
        </p>
      )}
      <div class="halves">
        <Section title="Password">
          <p>
            {expires ? `Your password expires on ${dateTime(micros(expires))}.` : "Your password does not expire."}
            {account.is_password_locked && " Only an administrator can change it."}
          </p>
          <div class="actions start">
            <JobButton job={!account.is_password_locked && PASSWORD_CHANGE} />
          </div>
        </Section>
        <Section title="Second factor" actions={<State state={hasFactor ? "enabled" : "disabled"} />}>
          <p>
            With a second factor, each login with your password also needs a passcode from an authenticator app.{" "}
            {isRequired ? "An administrator requires it for your account." : "Application credentials need none."}
            {account.recovery_codes !== null && ` You have ${count(account.recovery_codes, "unused recovery code")}.`}
          </p>
          <div class="actions start">
            <JobButton job={enrolment(hasFactor ? "Replace second factor" : "Add second factor")} />
            <JobButton job={account.recovery_codes !== null && NEW_RECOVERY_CODES} />
            <JobButton job={hasFactor && !isRequired && FACTOR_REMOVAL} />
          </div>
        </Section>
      </div>
    </>
  );
}

export function AccountPage() {
  const { user, roles, operator_role, unix_user } = me();
  return (
    <Page title="Account" command={cli("user show", {}, user.id)}>
      <When loaded={useAccount()}>
        {(account) => (
          <>
            <Section title="Details">
              <Facts
                facts={{
                  Name: <bdi>{user.name}</bdi>,
                  Domain: <bdi>{user.domain}</bdi>,
                  Source: SOURCES[account.source],
                  "Identity provider": account.provider?.id,
                  "Roles in this project": nameList(roles),
                  "Operator role": operator_role && capital(operator_role),
                  "Unix user": unix_user,
                  ID: <code>{user.id}</code>,
                }}
              />
            </Section>
            {account.is_changeable ? (
              <LocalLogin account={account} />
            ) : (
              <p class="note">{explainUnchangeable(account)}</p>
            )}
          </>
        )}
      </When>
    </Page>
  );
}
