// The enrolment of a TOTP device. Its secret is generated here, and stored only once a passcode confirms it.

import { encodeQR } from "qr";
import { ACCOUNT } from "../../lib/account";
import { put } from "../../lib/http";
import { me, replaceToken } from "../../lib/session";
import type { Job } from "../../parts/jobs";
import { Copyable } from "../../parts/page";
import { CURRENT_PASSWORD, PASSCODE } from "../../parts/password-fields";

const BASE32 = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
/** 160 bits, as RFC 4226 recommends. */
const SECRET_LETTERS = 32;
/** A longer name makes the QR code too dense for a camera. */
const NAME_CHARS_MAX = 48;

/** 32 divides 256, so all letters are equally likely. */
const generateSecret = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(SECRET_LETTERS)), (byte) => BASE32[byte % BASE32.length]).join("");

function formatKeyUri(secret: string): string {
  const name = [...me().user.name].slice(0, NAME_CHARS_MAX).join("");
  // Apps split the label at a colon, even an encoded one.
  const account = encodeURIComponent(`${name}@${location.hostname}`.replaceAll(":", "_"));
  return `otpauth://totp/Mainstay:${account}?secret=${secret}&issuer=Mainstay`;
}

/** Drawn as a path, since the content security policy allows neither markup from strings nor data URLs. */
function QrCode({ text }: { text: string }) {
  const rows = encodeQR(text, "raw", { border: 4 });
  const squares = rows.flatMap((row, y) => row.map((isDark, x) => (isDark ? `M${x} ${y}h1v1h-1z` : "")));
  return (
    <svg class="qr" role="img" aria-label="QR code of the key" viewBox={`0 0 ${rows.length} ${rows.length}`}>
      <path d={squares.join("")} />
    </svg>
  );
}

export const enrolment = (label: string): Job => ({
  label,
  anyRole: true,
  defaults: async () => ({ secret: generateSecret() }),
  introduction: ({ secret = "" }) => (
    <>
      <p>Scan this code with an authenticator app, or enter the key there. Your other sessions will end.</p>
      <QrCode text={formatKeyUri(secret)} />
      <Copyable label="Key" text={secret.replace(/.{4}(?!$)/g, "$& ")} />
    </>
  ),
  fields: [{ ...PASSCODE, hint: "The six digits that the app shows." }, CURRENT_PASSWORD],
  submit: "Confirm",
  command: () => "",
  run: ({ secret, passcode, password }) =>
    replaceToken(() => put(`${ACCOUNT}/second-factor`, { secret, passcode, password })),
  done: "Second factor enrolled.",
});
