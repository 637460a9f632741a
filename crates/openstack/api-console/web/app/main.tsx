// Finds out who is there, and draws the page.

import { render } from "preact";
import { Frame } from "./frame";
import { go } from "./lib/address";
import { asRefusal } from "./lib/http";
import { farewell, logIn, refresh, session } from "./lib/session";
import { useShared } from "./lib/shared";
import { Login } from "./pages/login";
import "./parts/failures";
import "./style/base.css";
import "./style/frame.css";
import "./style/controls.css";
import "./style/data.css";

function App() {
  const who = useShared(session);
  if (who === undefined) return null;
  // Nothing that was loaded for one person, project or role stays for another.
  return who ? <Frame key={JSON.stringify(who)} /> : <Login />;
}

async function arrive(): Promise<void> {
  const ticket = new URLSearchParams(location.hash.slice(1)).get("ticket");
  if (!ticket) return refresh();
  go(location.pathname + location.search, "replace");
  await logIn({ ticket: ticket.trim() }).catch((error) => {
    farewell.value = asRefusal(error).message;
    session.value = null;
  });
}

void arrive();
addEventListener("hashchange", arrive);
addEventListener("keydown", (event) => {
  const search = document.getElementById("search");
  if (event.key === "/" && search && !(event.target as Element).closest("input, textarea, select, dialog")) {
    event.preventDefault();
    search.focus();
  }
});
render(<App />, document.getElementById("app") as HTMLElement);
