// The server creation form, which also creates what an SSH login needs.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { go, useQuery } from "../lib/address";
import type { Step } from "../lib/connectivity";
import { getResource } from "../lib/kinds";
import { reloadAll } from "../lib/live";
import { useFetch } from "../lib/load";
import type { Flavor } from "../lib/openstack";
import { mayChange } from "../lib/session";
import { fits, imageFacts, isServerBackup, recommendedRam, smallestFlavor } from "../lib/sizing";
import { Fields, submitted, type Values } from "../parts/fields";
import { failure } from "../parts/fixes";
import { notifyError, useSubmit } from "../parts/jobs";
import { notify } from "../parts/notices";
import { Page, Problem, Redirect } from "../parts/page";
import type { Tone } from "../parts/values";
import { adjustForBootDisk, diskFields, listVolumeSizes } from "./new-server/disks";
import { access, basics, COUNT_MAX, networking } from "./new-server/fields";
import { Fits } from "./new-server/fits";
import { commands, isChosen, launch, NONE } from "./new-server/launch";
import "../style/server.css";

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
  const [steps, setSteps] = useState<Record<string, [Tone, string]>>({});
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

  const step: Step = async (label, found, create) => {
    const show = (...state: [Tone, string]) => setSteps((before) => ({ ...before, [label]: state }));
    show("busy", "Creating…");
    try {
      const result = found ?? (await create());
      show("good", found ? "Exists" : "Created");
      if (found && label.startsWith("Server")) notify(`${given.name} exists already, with these settings.`);
      return result;
    } catch (error) {
      show("bad", "Failed");
      throw error;
    }
  };
  const { submit, isBusy, error } = useSubmit(async () => {
    const page = location.pathname;
    setSteps({});
    // The steps run in this tab.
    const askFirst = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", askFirst);
    try {
      const chosen = (await sizing(given)).flavor;
      if (!chosen) throw failure("No flavor is large enough for this image. Ask an administrator for one.");
      const [first] = await launch({ ...given, flavor: chosen.id }, step).finally(reloadAll);
      if (page === location.pathname) go(wanted > 1 ? "/servers" : `/servers/${first?.id}`);
    } catch (thrown) {
      if (page === location.pathname) throw thrown;
      notifyError(thrown);
    } finally {
      removeEventListener("beforeunload", askFirst);
    }
  });
  // The steps and the error appear above the button, and would push it out of the window.
  const button = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => {
    if (isBusy || error) button.current?.scrollIntoView({ block: "nearest" });
  }, [steps, error]);
  if (!mayChange()) return <Redirect to="/servers" />;
  return (
    <Page
      title="New server"
      within={["Servers", "/servers"]}
      command={commands({ ...given, flavor: flavor?.id }, image)}
    >
      <div class="launch">
        <form class="card" onSubmit={submit}>
          {Object.entries(groups).map(([title, fields]) => (
            <section key={title}>
              <h2>{title}</h2>
              <Fields fields={fields} values={values} onChange={change} />
            </section>
          ))}
          <div role="status">
            {Object.keys(steps).length > 0 && (
              <ul class="concerns">
                {Object.entries(steps).map(([label, [tone, state]]) => (
                  <li key={label} class={tone}>
                    <bdi>{label}</bdi> <small>{state}</small>
                  </li>
                ))}
              </ul>
            )}
          </div>
          <Problem error={(!isBusy && error) || sized.error} />
          <div class="actions">
            {error && <small>Submitting again reuses what exists.</small>}
            <button ref={button} type="submit" class="primary" aria-disabled={isBusy}>
              Create {wanted > 1 ? `${wanted} servers` : "server"}
            </button>
          </div>
        </form>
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
