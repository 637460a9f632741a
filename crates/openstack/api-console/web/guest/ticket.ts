/** The address behind which the guest is. The ticket in it is good once, so it does not stay in the page's own address. */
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

/** The guest gets every key, Tab too. Within the server's page, this one gives the keyboard back. */
function leave(event: KeyboardEvent): void {
  if (event.key !== "Escape" || !event.shiftKey) return;
  event.stopPropagation();
  parent.document.querySelector("main")?.focus();
}

/** Says how the connection is; nothing while it is there. */
export function say(text: string): void {
  const line = document.getElementById("state") as HTMLElement;
  line.textContent = text;
  line.hidden = text === "";
}

export const OVER = "The connection has ended. Connect again, with a new address.";
