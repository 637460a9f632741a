// The login page. It appears at the URL of the requested page, so that page opens afterwards.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ACCOUNT } from "../lib/account";
import { ApiError, asApiError, post } from "../lib/http";
import { useGet } from "../lib/load";
import { logIn, logoutReason } from "../lib/session";
import { useShared } from "../lib/shared";
import { type Field, Fields, type Values } from "../parts/fields";
import { useSubmit } from "../parts/jobs";
import { Message } from "../parts/message";
import { Problem } from "../parts/page";
import { CURRENT_PASSWORD, NEW_PASSWORD, PASSCODE_OR_RECOVERY_CODE } from "../parts/password-fields";

type Step = "password" | "expired" | "passcode" | "credential";

const LAST_DOMAIN = "domain";
/** The longest path to which the cell returns after a provider's login. */
const RETURN_PATH_MAX = 1024;
/** Keystone's message, from which Horizon also reads the user's id. */
const EXPIRED = /password is expired.* user: (\S+)\.$/;

const REFUSALS: Record<Step, string> = {
  password:
    "Login failed. Check the name, the password and the domain. If they are right, your account is disabled or locked.",
  expired: "The password was not changed: the old one is no longer valid. Go back, and log in again.",
  passcode:
    "The passcode is wrong or was used already. Wait for the next one. Without the device or a recovery code, ask an administrator.",
  credential: "Login failed. Check the ID and the secret.",
};
const PROMPTS: Partial<Record<Step, string>> = {
  expired: "Your password has expired. Choose a new one.",
  passcode: "A passcode is required. Enter the one that your device shows.",
};

function authMethods(step: Step, { user = "", password, domain = "", passcode, id = "", secret = "" }: Values): object {
  if (step === "credential")
    return { methods: ["application_credential"], application_credential: { id: id.trim(), secret: secret.trim() } };
  const account = { name: user.trim(), domain: { name: domain.trim() } };
  const second = step === "passcode" && { totp: { user: { ...account, passcode } } };
  return {
    methods: second ? ["password", "totp"] : ["password"],
    password: { user: { ...account, password } },
    ...second,
  };
}

function Providers() {
  const loaded = useGet<{ providers: { id: string; description: string; url: string }[] }>("/console/sso", []);
  if (!loaded.value?.providers.length) return null;
  const start = (url: string) => {
    const paths = [location.pathname + location.search + location.hash, location.pathname];
    location.assign(url + encodeURIComponent(paths.find((it) => it.length <= RETURN_PATH_MAX) ?? "/"));
  };
  return (
    <div class="providers">
      {loaded.value.providers.map(({ id, description, url }) => (
        <button key={id} type="button" onClick={() => start(url)}>
          <span>
            Log in with <bdi>{description || id}</bdi>
          </span>
        </button>
      ))}
    </div>
  );
}

/** Any domain can be typed, and those of directories are offered. */
function useDomainField(choose: (domain: string) => void): Field {
  const domains = useGet<{ domains: string[] }>("/console/domains", []).value?.domains ?? [];
  const hint = domains.length > 0 && (
    <span class="actions start">
      {[...new Set([...domains, "Default"])].map((name) => (
        <button key={name} type="button" class="quiet" onClick={() => choose(name)}>
          <bdi>{name}</bdi>
        </button>
      ))}
    </span>
  );
  return { name: "domain", label: "Domain", hint };
}

export function Login() {
  const [values, setValues] = useState<Values>({ domain: localStorage.getItem(LAST_DOMAIN) ?? "Default" });
  const [step, setStep] = useState<Step>("password");
  const form = useRef<HTMLFormElement>(null);
  const why = useShared(logoutReason);
  const change = (changed: Values) => setValues((before) => ({ ...before, ...changed }));
  const domainField = useDomainField((domain) => change({ domain }));
  useEffect(() => {
    document.title = "Log in · Mainstay";
  }, []);
  useLayoutEffect(() => form.current?.querySelector("input")?.focus(), [step]);

  /** Proceeds to the step that a refusal asks for, or throws its explanation. */
  function handleRefusal(failure: unknown, at: Step): void {
    const error = asApiError(failure);
    if (error.status !== 401) throw error;
    const user_id = error.message.match(EXPIRED)?.[1];
    if (!user_id && !error.headers.has("openstack-auth-receipt")) throw new ApiError(401, REFUSALS[at]);
    if (!user_id && at === "passcode")
      throw new ApiError(401, "Your account's rules allow no login with a password. Ask an administrator.");
    change({ user_id, passcode: "" });
    setStep(user_id ? "expired" : "passcode");
  }

  const attempt = (at: Step, given: Values) =>
    logIn({ identity: authMethods(at, given) }).then(
      () => localStorage.setItem(LAST_DOMAIN, given.domain ?? ""),
      (failure) => handleRefusal(failure, at),
    );

  async function replacePassword(): Promise<void> {
    const { user_id, password, new_password } = values;
    await post(`${ACCOUNT}/expired-password`, { user_id, password, new_password }).catch((it) =>
      handleRefusal(it, step),
    );
    // If the login fails now, a retry must not send the old password.
    change({ password: new_password, new_password: "", repeated: "" });
    setStep("password");
    logoutReason.value = "Your password is changed.";
    await attempt("password", { ...values, password: new_password });
  }

  const { submit, isBusy, error, reset } = useSubmit(() =>
    step === "expired" ? replacePassword() : attempt(step, values),
  );
  const switchStep = () => {
    reset();
    setStep(step === "password" ? "credential" : "password");
  };
  const fields: Record<Step, Field[]> = {
    password: [
      { name: "user", label: "User", autocomplete: "username" },
      { ...CURRENT_PASSWORD, label: "Password" },
      domainField,
    ],
    expired: NEW_PASSWORD,
    passcode: [PASSCODE_OR_RECOVERY_CODE],
    credential: [
      { name: "id", label: "Credential ID" },
      { name: "secret", label: "Secret", kind: "password" },
    ],
  };
  const note = PROMPTS[step] ?? why;
  return (
    <main class="login">
      <form ref={form} class="card" onSubmit={submit}>
        <h1>
          <img src="/console/icon.svg" alt="" /> Mainstay
        </h1>
        {note && !error && (
          <p class="note" role="alert">
            <Message text={note} />
          </p>
        )}
        {step === "password" && <Providers />}
        <Fields fields={fields[step]} values={values} onChange={change} />
        <Problem error={error} />
        <button type="submit" class="primary" aria-disabled={isBusy}>
          {step === "expired" ? "Change password" : "Log in"}
        </button>
        <button type="button" class="quiet" onClick={switchStep}>
          {step === "password" ? "Use an application credential" : step === "credential" ? "Use a password" : "Back"}
        </button>
      </form>
      <p>
        Emergency login for operators: <code>mainstay console login</code>
      </p>
    </main>
  );
}
