// The login form.

import { useEffect, useState } from "preact/hooks";
import { ApiError, asApiError } from "../lib/http";
import { logIn, logoutReason } from "../lib/session";
import { useShared } from "../lib/shared";
import { type Field, Fields, initially, type Values } from "../parts/fields";
import { useSubmit } from "../parts/jobs";
import { Message } from "../parts/message";
import { Problem } from "../parts/page";

const BY_PASSWORD: Field[] = [
  { name: "user", label: "User", autocomplete: "username" },
  { name: "password", label: "Password", kind: "password", autocomplete: "current-password" },
  { name: "domain", label: "Domain", initial: "Default" },
];
const PASSCODE: Field = { name: "passcode", label: "Passcode", autocomplete: "one-time-code" };
const BY_CREDENTIAL: Field[] = [
  { name: "id", label: "Credential ID" },
  { name: "secret", label: "Secret", kind: "password" },
];

function authMethods(
  { user = "", password, domain = "", passcode, id = "", secret = "" }: Values,
  isCredential: boolean,
): object {
  if (isCredential)
    return { methods: ["application_credential"], application_credential: { id: id.trim(), secret: secret.trim() } };
  const account = { name: user.trim(), domain: { name: domain.trim() } };
  const second = passcode && { totp: { user: { ...account, passcode: passcode.replace(/\s/g, "") } } };
  return {
    methods: second ? ["password", "totp"] : ["password"],
    password: { user: { ...account, password } },
    ...second,
  };
}

export function Login() {
  const [values, setValues] = useState(() => initially(BY_PASSWORD));
  const [isCredential, setCredential] = useState(false);
  const [needsPasscode, setPasscode] = useState(false);
  const why = useShared(logoutReason);
  useEffect(() => {
    document.title = "Log in · Mainstay";
  }, []);
  const { submit, isBusy, error } = useSubmit(() =>
    logIn({ identity: authMethods(values, isCredential) }).catch((failure) => {
      const apiError = asApiError(failure);
      if (apiError.status !== 401) throw apiError;
      if (apiError.headers.has("openstack-auth-receipt")) {
        setPasscode(true);
        throw new ApiError(401, "A passcode is required. Enter the one that your device shows.");
      }
      if (apiError.message.includes("expired"))
        throw new ApiError(401, "Your password has expired. Set a new one: `openstack user password set`");
      throw new ApiError(
        401,
        `Login failed. Check the ${isCredential ? "ID and the secret" : "name, the password and the domain"}.`,
      );
    }),
  );
  const fields = isCredential ? BY_CREDENTIAL : [...BY_PASSWORD, ...(needsPasscode ? [PASSCODE] : [])];
  return (
    <main class="login">
      <form class="card" onSubmit={submit}>
        <h1>
          <img src="/console/icon.svg" alt="" /> Mainstay
        </h1>
        {why && !error && (
          <p class="note" role="alert">
            <Message text={why} />
          </p>
        )}
        <Fields
          fields={fields}
          values={values}
          onChange={(changed) => setValues((before) => ({ ...before, ...changed }))}
        />
        <Problem error={error} />
        <button type="submit" class="primary" aria-disabled={isBusy}>
          Log in
        </button>
        <button type="button" class="quiet" onClick={() => setCredential(!isCredential)}>
          Use {isCredential ? "a password" : "an application credential"}
        </button>
      </form>
      <p>
        Operators get a login URL from <code>mainstay console login</code>
      </p>
    </main>
  );
}
