// OpenID Connect providers.

import { nameList, operatorCli } from "../../lib/format";
import { cell, post } from "../../lib/http";
import { me } from "../../lib/session";
import type { Field, Values } from "../../parts/fields";
import { type Job, JobBar, offeredFor } from "../../parts/jobs";
import { Copyable, Facts, Section } from "../../parts/page";
import { State } from "../../parts/values";
import {
  ACCESS_FIELDS,
  type Access,
  AccessTable,
  caField,
  groupAddition,
  nameField,
  removal,
  saveSettings,
  selectChanged,
  splitWords,
  toAccess,
  toAccessOptions,
} from "./common";
import { type LoginReport, TestReport } from "./reports";

export interface Provider {
  name: string;
  description: string;
  enabled: boolean;
  issuer: string;
  client_id: string;
  has_client_secret: boolean;
  has_ca_certificates: boolean;
  audiences: string[];
  scopes: string[];
  mapping: string;
  has_custom_mapping: boolean;
  user_claim: string;
  groups_claim: string;
  personal_project_role: string;
  conditions: { claim: string; value: string }[];
  lifetime_seconds: number;
  access: Access | null;
  redirect_uri: string;
}

const formatLifetime = (seconds: number) => (seconds % 3600 ? `${seconds / 60}m` : `${seconds / 3600}h`);

const connectionFields = (it?: Provider): Field[] => [
  { name: "issuer", label: "Issuer", initial: it?.issuer, placeholder: "https://login.example.com/realms/corp" },
  // A CI platform has no client.
  { name: "client_id", label: "Client ID", initial: it?.client_id, ...(it && { optional: true }) },
  {
    name: "client_secret",
    label: "Client secret",
    kind: "password",
    // Otherwise browsers fill in the operator's own password.
    autocomplete: "new-password",
    optional: true,
    placeholder: it?.has_client_secret ? "Unchanged" : "Empty: a public client",
  },
  caField(it?.has_ca_certificates),
];

const optionalFields = (it?: Provider): Field[] =>
  [
    { name: "description", label: "Name on the login page", initial: it?.description },
    { name: "user_claim", label: "User claim", initial: it?.user_claim, placeholder: "preferred_username" },
    { name: "groups_claim", label: "Groups claim", initial: it?.groups_claim, placeholder: "groups" },
    {
      name: "audiences",
      label: "Further audiences",
      initial: it?.audiences.join(" "),
      hint: "The first is the public client for the command line, with the device flow.",
    },
    { name: "scopes", label: "Further scopes", initial: it?.scopes.join(" ") },
    {
      name: "lifetime",
      label: "Membership lifetime",
      initial: it && formatLifetime(it.lifetime_seconds),
      hint: "Such as 12h or 7d. A user's access ends this long after the last login.",
    },
  ].map((field) => ({ ...field, optional: true }));

/** An empty list changes nothing, and one empty entry clears the setting. */
const toList = (text: string | undefined) => (text === "" ? [""] : splitWords(text));

const toSettings = (changed: Values) => ({
  ...changed,
  client_secret: changed.client_secret?.trim(),
  scopes: toList(changed.scopes),
  audiences: toList(changed.audiences),
});

const toOptions = (changed: Values) => ({
  issuer: changed.issuer,
  "client-id": changed.client_id,
  "client-secret-file": changed.client_secret && "FILE",
  "ca-file": changed.ca_certificates && "FILE",
  description: changed.description,
  "user-claim": changed.user_claim,
  "groups-claim": changed.groups_claim,
  audience: splitWords(changed.audiences),
  scope: splitWords(changed.scopes),
  lifetime: changed.lifetime,
});

export function newProvider(taken: string[]): Job {
  const select = (values: Values) => selectChanged([...connectionFields(), ...optionalFields()], values);
  return {
    label: "Add provider",
    fields: [
      nameField(taken),
      ...connectionFields(),
      ...ACCESS_FIELDS,
      { name: "more", label: "More settings", kind: "checkbox" },
      ...optionalFields().map((field) => ({ ...field, when: ({ more }: Values) => more })),
    ],
    note: ({ name }) => (
      <>
        <small>Register this redirect URI for the client, and add the user's groups to its tokens.</small>
        <Copyable
          name="the redirect URI"
          text={`${me().public_url}/identity/v3/auth/OS-FEDERATION/callback/${encodeURIComponent(name || "NAME")}`}
        />
      </>
    ),
    command: (values) =>
      operatorCli(
        "sso add",
        { ...toOptions(select(values)), "public-client": !values.client_secret, ...toAccessOptions(values) },
        values.name,
      ),
    run: (values) =>
      saveSettings("sso", {
        name: values.name,
        create: true,
        ...toSettings({ client_secret: "", ...select(values) }),
        add: toAccess(values),
      }),
    done: "Provider added.",
  };
}

function editing(it: Provider): Job {
  const fields = [...connectionFields(it), ...optionalFields(it)];
  return {
    label: "Edit",
    submit: "Save",
    fields,
    command: (values) => operatorCli("sso set", toOptions(selectChanged(fields, values)), it.name),
    run: (values) => saveSettings("sso", { name: it.name, ...toSettings(selectChanged(fields, values)) }),
    done: "Provider updated.",
  };
}

const toggling = ({ name, enabled }: Provider): Job => ({
  label: enabled ? "Disable" : "Enable",
  warning: enabled ? "Its users lose access at once, including operators and application credentials." : undefined,
  command: () => operatorCli("sso set", { enabled: `${!enabled}` }, name),
  run: () => saveSettings("sso", { name, enabled: !enabled }),
  done: "Provider updated.",
});

const kindOf = (input = "") => (input.startsWith("{") ? "claims" : "token");

const testing = ({ name }: Provider): Job => ({
  label: "Test",
  anyRole: true,
  fields: [
    {
      name: "input",
      label: "Token or claims",
      kind: "lines",
      optional: true,
      hint: "A person's token, or claims in JSON. Empty: only the connection is checked.",
    },
  ],
  command: ({ input }) => operatorCli("sso test", { [`${kindOf(input)}-file`]: input && "FILE" }, name),
  async run({ input }) {
    const { report } = await post<{ report: LoginReport }>(cell("sso/test"), { name, [kindOf(input)]: input });
    return <TestReport report={report} attributes="Claims" />;
  },
  done: "Test finished.",
});

export function ProviderCard({ provider: it }: { provider: Provider }) {
  const jobs = offeredFor(it, [
    testing(it),
    !it.has_custom_mapping && groupAddition("sso", it.name),
    editing(it),
    toggling(it),
    removal("sso", it.name),
  ]);
  return (
    <Section title={`Provider ${it.name}`} actions={<JobBar jobs={jobs} subject={it.name} />}>
      <Facts
        facts={{
          Status: <State state={it.enabled ? "enabled" : "disabled"} />,
          Issuer: it.issuer || "None, so logins fail",
          Client: it.client_id,
          Audiences: nameList(it.audiences),
          Conditions: nameList(it.conditions.map(({ claim, value }) => `${claim}=${value}`)),
          "Role in a personal project": it.personal_project_role,
          "Custom mapping": it.has_custom_mapping && it.mapping,
          "Membership lifetime": formatLifetime(it.lifetime_seconds),
        }}
      />
      {it.redirect_uri && <Copyable label="Redirect URI" text={it.redirect_uri} />}
      <AccessTable backend="sso" name={it.name} access={it.access} />
    </Section>
  );
}
