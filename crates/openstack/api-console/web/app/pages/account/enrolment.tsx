// The enrolment of a TOTP device. Its secret is generated here, and stored only once a passcode confirms it.

import { encodeQR } from "qr";
import { ACCOUNT } from "../../lib/account";
import { asApiError, post, put } from "../../lib/http";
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

/** Replaces the recovery codes, and returns the only view of the new ones. */
async function issueRecoveryCodes(password: string | undefined) {
  const { codes } = await post<{ codes: string[] }>(`${ACCOUNT}/recovery-codes`, { password });
  return (
    <>
      <p>Store these recovery codes away from the device. Each replaces one passcode. They are not shown again.</p>
      <Copyable name="the recovery codes" text={codes.join("\n")} />
    </>
  );
}

export const NEW_RECOVERY_CODES: Job = {
  label: "New recovery codes",
  anyRole: true,
  fields: [{ ...CURRENT_PASSWORD, hint: "Your earlier codes stop working." }],
  command: () => "",
  run: ({ password }) => issueRecoveryCodes(password),
  done: "Recovery codes created.",
};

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
  async run({ secret, passcode, password }) {
    await replaceToken(() => put(`${ACCOUNT}/second-factor`, { secret, passcode, password }));
    // The device is enrolled in any case, so the dialog must not offer that again.
    return issueRecoveryCodes(password).catch((error) => (
      <p class="note warn">No recovery codes were created. {asApiError(error).message}</p>
    ));
  },
  done: "Second factor enrolled.",
});
