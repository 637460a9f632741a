// A guest's screen, with keyboard and mouse.

// @ts-expect-error the package has no types
import RFB from "@novnc/novnc";
import { CLOSED_TEXT, say, socketAddress } from "./ticket";

const container = document.getElementById("guest") as HTMLElement;
const screen = new RFB(container, socketAddress(), { wsProtocols: ["binary"] });
screen.scaleViewport = true;
screen.background = "#000";
screen.addEventListener("connect", () => {
  say("");
  screen.focus();
});
screen.addEventListener("disconnect", () => say(CLOSED_TEXT));

const keys = document.getElementById("keys") as HTMLButtonElement;
keys.hidden = false;
keys.addEventListener("click", () => {
  screen.sendCtrlAltDel();
  screen.focus();
});
