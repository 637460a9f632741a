/** The console's WebSocket URL. Its ticket is single-use, so it is removed from the page's URL. */
export function socketAddress(): string {
  const address = new URL(location.href);
  address.protocol = address.protocol === "http:" ? "ws:" : "wss:";
  address.hash = "";
  const title = address.searchParams.get("title");
  if (title) document.title = title;
  history.replaceState(null, "", location.pathname);
  if (address.searchParams.has("within")) addEventListener("keydown", leave, true);
  return address.href;
}

/** The guest receives every key, including Tab. In an embedded console, Shift+Esc returns the focus. */
function leave(event: KeyboardEvent): void {
  if (event.key !== "Escape" || !event.shiftKey) return;
  event.stopPropagation();
  parent.document.querySelector("main")?.focus();
}

/** Shows the connection state; empty while connected. */
export function say(text: string): void {
  const line = document.getElementById("state") as HTMLElement;
  line.textContent = text;
  line.hidden = text === "";
}

export const CLOSED_TEXT = "The connection has ended. Connect again, with a new URL.";
