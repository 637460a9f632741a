// A guest's serial port, as a terminal.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { CLOSED_TEXT, say, socketAddress } from "./ticket";

const terminal = new Terminal({ cursorBlink: true, fontFamily: "ui-monospace, monospace", fontSize: 14 });
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(document.getElementById("guest") as HTMLElement);
fit.fit();
addEventListener("resize", () => fit.fit());

const socket = new WebSocket(socketAddress(), ["binary"]);
socket.binaryType = "arraybuffer";
socket.addEventListener("open", () => {
  say("");
  terminal.focus();
});
socket.addEventListener("close", () => say(CLOSED_TEXT));
socket.addEventListener("message", (message) => terminal.write(new Uint8Array(message.data as ArrayBuffer)));
const encoder = new TextEncoder();
terminal.onData((typed) => socket.readyState === WebSocket.OPEN && socket.send(encoder.encode(typed)));
