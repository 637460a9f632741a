// The confirmation of `mainstay login`.

import { useEffect, useState } from "preact/hooks";
import { post, withQuery } from "../lib/http";
import { logOut, me } from "../lib/session";
import { useSubmit } from "../parts/jobs";
import { Notices } from "../parts/notices";
import { Copyable, Problem } from "../parts/page";

/** So much of the challenge also appears in the terminal. */
const COMPARED_CHARS = 8;

function Confirmation() {
  const query = new URLSearchParams(location.search);
  const challenge = query.get("challenge") ?? "";
  // Only a number is taken from the address, so the code never leaves this machine.
  const port = Number(query.get("port"));
  const hasPort = Number.isInteger(port) && port >= 1024 && port <= 65535;
  const [shownCode, setShownCode] = useState("");
  const [isDenied, setDenied] = useState(false);
  const reply = (code?: string) => location.replace(withQuery(`http://127.0.0.1:${port}/`, { state: challenge, code }));
  const createCode = async () => (await post<{ code: string }>("/console/cli-login/code", { challenge })).code;
  const send = useSubmit(() => createCode().then(reply));
  const show = useSubmit(() => createCode().then(setShownCode));
  const switchUser = useSubmit(logOut);
  const allow = hasPort ? send : show;
  const { user } = me();

  if (isDenied) return <p>The login was denied. You can close this tab.</p>;
  if (shownCode)
    return (
      <>
        <p>Paste this code into your own terminal within two minutes. Never send it to another person.</p>
        <Copyable text={shownCode} label="Code" />
      </>
    );
  return (
    <>
      <p>
        A terminal requests to operate this cell as <strong>{`${user.name}@${user.domain}`}</strong>.
      </p>
      <p>
        Allow it only if you have just run <code>mainstay login</code>, and it shows the request{" "}
        <code>{challenge.slice(0, COMPARED_CHARS)}</code>.
      </p>
      <Problem error={send.error ?? show.error ?? switchUser.error} />
      <button type="button" class="primary" aria-disabled={allow.isBusy} onClick={allow.submit}>
        Allow
      </button>
      <button type="button" onClick={() => (hasPort ? reply() : setDenied(true))}>
        Deny
      </button>
      {hasPort && (
        <button type="button" class="quiet" onClick={show.submit}>
          Allow, and show a code to paste
        </button>
      )}
      <button type="button" class="quiet" onClick={switchUser.submit}>
        Use another account
      </button>
    </>
  );
}

export function CliLogin() {
  useEffect(() => {
    document.title = "Command-line login · Mainstay";
  }, []);
  return (
    <main class="login">
      <form class="card">
        <h1>Command-line login</h1>
        <Confirmation />
      </form>
      <Notices />
    </main>
  );
}
