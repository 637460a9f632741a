// An administrator's view of a user's second factor.

import { cli } from "../../lib/format";
import { identity, remove } from "../../lib/http";
import { updateResource } from "../../lib/kinds";
import { useGet } from "../../lib/load";
import { type Job, JobBar } from "../../parts/jobs";
import { Section, When } from "../../parts/page";
import type { Account } from "./common";

export interface MfaOptions {
  multi_factor_auth_enabled?: boolean;
  multi_factor_auth_rules?: string[][];
}

/** Without the second rule, the user's application credentials would stop working. */
const RULES = [["password", "totp"], ["application_credential"]];

const requirement = (id: string): Job => ({
  label: "Require",
  note: "The user can then replace the second factor, but not remove it. This replaces the user's MFA rules.",
  command: () => cli("user set", { "enable-multi-factor-auth": true, "multi-factor-auth-rule": RULES.map(String) }, id),
  run: () =>
    updateResource("user", id, { options: { multi_factor_auth_enabled: true, multi_factor_auth_rules: RULES } }),
  done: "The second factor is required.",
});

const exemption = (id: string): Job => ({
  label: "Make optional",
  note: "This turns the user's MFA rules off. A second factor that the user has enrolled applies until it is removed.",
  command: () => cli("user set", { "disable-multi-factor-auth": true }, id),
  run: () => updateResource("user", id, { options: { multi_factor_auth_enabled: false } }),
  done: "The second factor is optional.",
});

/** A user without a device cannot satisfy a requirement, so `exempting` lifts that first. */
const reset = (devices: string[], exempting: Job | undefined): Job => ({
  label: "Reset",
  removes: true,
  warning: `The user's sessions end, and the password alone is enough to log in.${exempting ? " Require the second factor again once the user has enrolled a new one." : ""}`,
  command: () => `${exempting?.command({}) ?? ""}\n${cli("credential delete", {}, ...devices)}`.trim(),
  async run() {
    await exempting?.run({});
    for (const device of devices) await remove(identity(`credentials/${device}`));
  },
  done: "Second factor reset.",
});

export function SecondFactor({ user, mayRequire }: { user: Account & { options: MfaOptions }; mayRequire: boolean }) {
  const loaded = useGet<{ credentials: { id: string }[] }>(
    identity("credentials", { user_id: user.id, type: "totp" }),
    ["credential"],
  );
  const devices = loaded.value?.credentials.map((it) => it.id) ?? [];
  const { multi_factor_auth_enabled: isOn = true, multi_factor_auth_rules: rules = [] } = user.options;
  const exempting = isOn && rules.flat().includes("totp") ? exemption(user.id) : undefined;
  const hasDevice = devices.length > 0;
  const jobs = [exempting ?? (hasDevice && mayRequire && requirement(user.id)), hasDevice && reset(devices, exempting)];
  return (
    <Section title="Second factor" actions={<JobBar jobs={jobs} subject={user.name} />}>
      <When loaded={loaded}>
        {() => (
          <p>
            {hasDevice
              ? "This user has a TOTP device."
              : "This user has no TOTP device. Users enrol one on their account page."}
            {exempting && " Its MFA rules require one."}
          </p>
        )}
      </When>
    </Section>
  );
}
