// The server creation form, with a capacity and quota check.

import { useState } from "preact/hooks";
import { go, useQuery } from "../lib/address";
import type { Fit } from "../lib/cell";
import * as choices from "../lib/choices";
import { count, number, option, quoted } from "../lib/format";
import { cell, compute, post } from "../lib/http";
import { useGet } from "../lib/load";
import type { Flavor } from "../lib/openstack";
import { isOperator, me } from "../lib/session";
import { type Field, Fields, Input } from "../parts/fields";
import { useSubmit } from "../parts/jobs";
import { Page, Problem, Section, When } from "../parts/page";
import { Meters, useQuota } from "../parts/quota";
import { Refusals } from "./server/why";

const COUNT_MAX = 20;
const FIELDS: Field[] = [
  { name: "name", label: "Name" },
  { name: "image", label: "Image", choices: choices.images, topics: ["image"] },
  { name: "flavor", label: "Flavor", choices: choices.flavors, topics: ["flavor"] },
  { name: "network", label: "Network", choices: choices.networks, topics: ["network"] },
  {
    name: "group",
    label: "Security group",
    choices: choices.securityGroups,
    optional: "Default",
    topics: ["security group"],
  },
  {
    name: "key",
    label: "SSH key",
    choices: choices.keys,
    optional: "None",
    topics: ["key pair"],
    hint: (
      <>
        Add keys under <a href="/project">Project</a>.
      </>
    ),
  },
  { name: "count", label: "Count", kind: "number", initial: "1", max: COUNT_MAX },
];
const USER_DATA: Field = {
  name: "data",
  label: "User data",
  kind: "lines",
  optional: true,
  hint: "Optional. cloud-init reads it at the first boot.",
};

const base64 = (text: string) =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

export function NewServer() {
  const [query, change] = useQuery();
  // User data stays out of the URL: it may contain secrets, and a link must not inject a script.
  const [data, setData] = useState("");
  const { name = "", image, flavor, network, group, key } = query;
  const wanted = Math.min(Math.max(Math.floor(Number(query.count)) || 1, 1), COUNT_MAX);
  const { submit, isBusy, error } = useSubmit(async () => {
    const { server } = await post<{ server: { id: string } }>(compute("servers"), {
      server: {
        name: name.trim(),
        imageRef: image,
        flavorRef: flavor,
        networks: [{ uuid: network }],
        min_count: wanted,
        max_count: wanted,
        ...(key && { key_name: key }),
        ...(group && { security_groups: [{ name: group }] }),
        ...(data && { user_data: base64(data) }),
      },
    });
    go(wanted > 1 ? "/servers" : `/servers/${server.id}`);
  });
  const many = wanted > 1 ? `${wanted}` : "";
  const given = {
    image,
    flavor,
    network,
    "security-group": group,
    "key-name": key,
    min: many,
    max: many,
    "user-data": data && "FILE",
  };
  const command = `openstack server create${Object.entries(given)
    .map(([flag, value]) => option(flag, value))
    .join("")} -- ${quoted(name || "NAME")}`;
  return (
    <Page title="New server" within={["Servers", "/servers"]} command={command}>
      <div class="halves">
        <form class="card" onSubmit={submit}>
          <Fields fields={FIELDS} values={query} onChange={change} />
          <Input field={USER_DATA} value={data} onChange={setData} />
          <Problem error={error} />
          <div class="actions">
            <button type="submit" class="primary" aria-disabled={isBusy}>
              Create {wanted > 1 ? `${wanted} servers` : "server"}
            </button>
          </div>
        </form>
        <Fits flavor={flavor} image={image} wanted={wanted} />
      </div>
    </Page>
  );
}

function Fits({ flavor, image, wanted }: { flavor: string | undefined; image: string | undefined; wanted: number }) {
  const quota = useQuota();
  const size = useGet<{ flavor: Flavor }>(flavor ? compute(`flavors/${encodeURIComponent(flavor)}`) : undefined, [
    "flavor",
  ]).value?.flavor;
  const whatIf = cell("what-if", { flavor, image, count: wanted, project: me().project?.id });
  const capacity = useGet<Fit>(flavor ? whatIf : undefined, ["server", "liveness", "node"]);
  const { instances, cores, ram } = quota.value ?? {};
  const after = [[instances, 1] as const, [cores, size?.vcpus] as const, [ram, size?.ram] as const].flatMap(
    ([amount, each = 0]) => (amount ? [{ ...amount, used: amount.used + each * wanted }] : []),
  );
  const over = after.filter(({ used, limit }) => limit >= 0 && used > limit).map(({ name }) => name);
  return (
    <Section title={wanted > 1 ? "Will they fit?" : "Will it fit?"}>
      <div role="status">
        <When loaded={capacity}>
          {({ fit, placed, refusals }) => (
            <>
              <ul class="concerns">
                {fit >= wanted ? (
                  <li class="good">The cell has capacity{isOperator() && ` on ${Object.keys(placed).join(", ")}`}.</li>
                ) : (
                  <li class="bad">
                    The cell has capacity for{" "}
                    {fit ? `only ${number(fit)} of ${count(wanted, "server")}` : "none of this size"}. Choose a smaller
                    size{fit ? ", or fewer" : ""}.
                  </li>
                )}
                {over.length > 0 && (
                  <li class="bad">
                    Over the project's quota: {over.join(", ")}. Request less, delete servers, or ask an administrator
                    for more.
                  </li>
                )}
                {!over.length && size && after.length > 0 && <li class="good">The project's quota allows it.</li>}
              </ul>
              {fit < wanted && <Refusals refusals={refusals} />}
            </>
          )}
        </When>
      </div>
      <h3>Quota after creation</h3>
      <When loaded={quota}>{() => <Meters amounts={after} />}</When>
    </Section>
  );
}
