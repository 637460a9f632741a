// Loads the session and renders the page.

import { render } from "preact";
import { Frame } from "./frame";
import { address, go } from "./lib/address";
import { asApiError } from "./lib/http";
import { routes } from "./lib/sections";
import { logIn, logoutReason, refresh, session } from "./lib/session";
import { useShared } from "./lib/shared";
import { CliLogin } from "./pages/cli-login";
import { Login } from "./pages/login";
import "./parts/failures";
import "./style/base.css";
import "./style/frame.css";
import "./style/controls.css";
import "./style/tables.css";
import "./style/data.css";

function App() {
  const current = useShared(session);
  const url = useShared(address);
  if (current === undefined) return null;
  if (current && url.pathname === "/cli-login") return <CliLogin />;
  // The key discards all loaded data when the user, project or roles change.
  return current ? <Frame key={JSON.stringify(current)} /> : <Login />;
}

async function start(): Promise<void> {
  const ticket = new URLSearchParams(location.hash.slice(1)).get("ticket");
  if (!ticket) return refresh();
  go(location.pathname + location.search, "replace");
  await logIn({ ticket: ticket.trim() }).catch((error) => {
    logoutReason.value = asApiError(error).message;
    session.value = null;
  });
}

void start();
// The first page's code loads while the session does. The page itself reports a failure.
const [list, one] = routes.get(location.pathname.split("/")[1] ?? "") ?? [];
(list ?? one)?.preload?.().catch(() => {});
addEventListener("hashchange", start);
render(<App />, document.getElementById("app") as HTMLElement);
