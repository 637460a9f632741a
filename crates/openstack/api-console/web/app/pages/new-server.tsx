// The server creation form, which also creates what an SSH login needs.

import { useLayoutEffect, useState } from "preact/hooks";
import { useQuery } from "../lib/address";
import { getResource } from "../lib/kinds";
import { useFetch } from "../lib/load";
import type { Flavor } from "../lib/openstack";
import { mayChange } from "../lib/session";
import { fits, imageFacts, isServerBackup, recommendedRam, smallestFlavor } from "../lib/sizing";
import { submitted, type Values } from "../parts/fields";
import { failure } from "../parts/fixes";
import { Page, Redirect } from "../parts/page";
import { adjustForBootDisk, diskFields, listVolumeSizes } from "./new-server/disks";
import { access, basics, COUNT_MAX, networking } from "./new-server/fields";
import { Fits } from "./new-server/fits";
import { commands, isChosen, launch, NONE } from "./new-server/launch";
import { StepsForm, useSteps } from "./new-server/steps";

async function sizing({ image: id, flavor, boot }: Values) {
  const image = await imageFacts(id);
  const needs = adjustForBootDisk(image, { boot });
  const automatic =
    (await smallestFlavor((it) => fits(it, needs) && it.ram >= recommendedRam(image))) ??
    (await smallestFlavor((it) => fits(it, needs)));
  return { image, automatic, flavor: flavor ? await getResource<Flavor>("flavor", flavor) : automatic };
}

export function NewServer() {
  const [query, setQuery] = useQuery();
  // These stay out of the URL: user data may contain secrets, and a link must not inject a script or a key.
  const [texts, setTexts] = useState<Values>({ data: "", public_key: "" });
  const sized = useFetch(query.image && `${query.image} ${query.flavor} ${!query.boot}`, ["flavor"], () =>
    sizing(query),
  );
  const { image = {}, automatic, flavor } = sized.value ?? {};
  const groups = {
    Server: basics(image, automatic, flavor),
    Disks: diskFields(image, flavor),
    Networking: networking(),
    Access: access(image),
  };
  const values = { ...query, ...texts };
  const wanted = Math.min(Math.max(Math.floor(Number(query.count)) || 1, 1), COUNT_MAX);
  const given: Values = { ...submitted(Object.values(groups).flat(), values), count: `${wanted}`, data: texts.data };
  const change = (changed: Record<string, string>) =>
    Object.keys(changed).some((name) => name in texts)
      ? setTexts((before) => ({ ...before, ...changed }))
      : setQuery(changed);
  // A backup may be of a private server, so it does not inherit the floating IP that another image has preselected.
  const isBackup = isServerBackup(image);
  useLayoutEffect(() => {
    if (isBackup && isChosen(query.address)) setQuery({ address: NONE });
  }, [isBackup]);

  const steps = useSteps(async (step) => {
    const chosen = (await sizing(given)).flavor;
    if (!chosen) throw failure("No flavor is large enough for this image. Ask an administrator for one.");
    const [first] = await launch({ ...given, flavor: chosen.id }, step);
    return wanted > 1 ? "/servers" : `/servers/${first?.id}`;
  });
  if (!mayChange()) return <Redirect to="/servers" />;
  return (
    <Page
      title="New server"
      within={["Servers", "/servers"]}
      command={commands({ ...given, flavor: flavor?.id }, image)}
    >
      <div class="launch">
        <StepsForm
          groups={groups}
          values={values}
          onChange={change}
          steps={steps}
          error={sized.error}
          submit={`Create ${wanted > 1 ? `${wanted} servers` : "server"}`}
        />
        <Fits
          flavor={flavor}
          image={query.image}
          wanted={wanted}
          volumeSizes={listVolumeSizes(given)}
          placement={given.placement ?? ""}
          newAddress={isChosen(given.address) && !given.address.includes("/")}
        />
      </div>
    </Page>
  );
}
