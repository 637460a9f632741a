// The fields for a pasted certificate, and its storage in the key manager. The load balancer API validates it.

import { cli } from "../../lib/format";
import { asApiError, keyManager, pathOfReference, post, remove } from "../../lib/http";
import type { Field, Values } from "../../parts/fields";

/** Stands for the stored certificate in commands. */
export const REFERENCE = "SECRET_HREF";
/** Leaves space for a suffix in the 255 characters of a name. */
const NAME_CHARS_MAX = 200;

/** Undoes the changes of mail programs, word processors and JSON strings. The API tolerates white space and other text. */
const repair = (text = "") =>
  text
    .replace(/\\+[rn]/g, "\n")
    .replace(/\p{Cf}|^[> ]+/gmu, "")
    .replace(/\p{Zs}/gu, " ")
    .replace(/\p{Pd}{1,5} ?((?:BEGIN|END) [A-Z\d ]*[A-Z\d]) ?\p{Pd}{1,5}/gu, "-----$1-----");

/** The fields may be swapped, or one may have everything. */
const combine = ({ certificate, key }: Values) => `${repair(certificate)}\n${repair(key)}`;
const hasKey = (values: Values) => /BEGIN [A-Z ]*PRIVATE KEY/.test(combine(values));

function validate(_: string, values: Values): string | false {
  if (!/BEGIN ([A-Z\d ]*CERTIFICATE|PKCS7)/.test(combine(values)))
    return "Paste the text of a PEM file, including its line BEGIN CERTIFICATE.";
  return !hasKey(values) && "Paste the private key too, including its line BEGIN PRIVATE KEY.";
}

export const certificateFields = (when: (values: Values) => boolean = () => true): Field[] => [
  {
    name: "certificate",
    label: "Certificate",
    kind: "lines",
    placeholder: "-----BEGIN CERTIFICATE-----",
    hint: "With its intermediate certificates, in any order.",
    validate,
    when,
  },
  {
    name: "key",
    label: "Private key",
    kind: "lines",
    optional: true,
    hint: ({ certificate }) => hasKey({ certificate }) && "The text above has a key.",
    when,
  },
  {
    name: "passphrase",
    label: "Passphrase of the key",
    kind: "password",
    autocomplete: "new-password",
    when: (values) => when(values) && /BEGIN ENCRYPTED|Proc-Type:/.test(combine(values)),
  },
];

export const secretName = (balancer: string | undefined, port: string | number | undefined) =>
  `${balancer || "https"}:${port}`;

/** It never contains the pasted text. */
export const storeCommand = (name: string) => cli("secret store", { name, file: "CERTIFICATE_AND_KEY.pem" });

/** Adds each new reference to `created`, and returns the one that a listener names. */
async function store(name: string, values: Values, created: string[]): Promise<string> {
  const create = async (noun: "secret" | "container", body: object) => {
    const reference = (await post<Record<string, string>>(keyManager(`${noun}s`), body))[`${noun}_ref`] ?? "";
    created.push(reference);
    return reference;
  };
  const bundle = await create("secret", { name, payload: combine(values), payload_content_type: "text/plain" });
  if (!values.passphrase) return bundle;
  // The API would trim a passphrase that is sent as text.
  const passphrase = await create("secret", {
    name: `${name} passphrase`,
    secret_type: "passphrase",
    payload: btoa(String.fromCharCode(...new TextEncoder().encode(values.passphrase))),
    payload_content_type: "application/octet-stream",
    payload_content_encoding: "base64",
  });
  const secret_refs = [
    { name: "certificate", secret_ref: bundle },
    { name: "private_key_passphrase", secret_ref: passphrase },
  ];
  return create("container", { name, type: "certificate", secret_refs });
}

/** Stores the pasted certificate, if there is one, and passes its reference to `use`. A refusal leaves no secret. */
export async function withCertificate<T>(
  name: string,
  values: Values,
  use: (reference: string) => Promise<T>,
): Promise<T> {
  if (!values.certificate) return use("");
  const created: string[] = [];
  try {
    return await use(await store([...name].slice(-NAME_CHARS_MAX).join(""), values, created));
  } catch (thrown) {
    const error = asApiError(thrown);
    // After an unknown outcome, a listener may refer to them.
    if (error.isRetryable) throw error;
    await Promise.allSettled(created.map((it) => remove(pathOfReference(it))));
    // The user has never seen this reference.
    const cause = error.message.split(`${created.at(-1)}']. It `)[1];
    if (cause) error.message = `The pasted text ${cause.replace("its private_key_passphrase", "this passphrase")}`;
    throw error;
  }
}
