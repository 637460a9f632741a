// The capacity and quota check of the server creation form.

import type { Fit } from "../../lib/cell";
import { count, number } from "../../lib/format";
import { cell } from "../../lib/http";
import { useGet } from "../../lib/load";
import type { Flavor } from "../../lib/openstack";
import { isOperator, me } from "../../lib/session";
import { Section, When } from "../../parts/page";
import { Meters, useQuota } from "../../parts/quota";
import { Refusals } from "../server/why";
import { NEW_GROUPS } from "./server-group";

export function Fits(props: {
  flavor: Flavor | undefined;
  image: string | undefined;
  wanted: number;
  newAddress: boolean;
  volumeSizes: number[];
  placement: string;
}) {
  const { flavor, image, wanted, volumeSizes, placement } = props;
  const isNewGroup = NEW_GROUPS.has(placement);
  const quota = useQuota();
  const whatIf = cell("what-if", {
    flavor: flavor?.id,
    image,
    count: wanted,
    project: me().project?.id,
    group_policy: isNewGroup && placement,
  });
  const capacity = useGet<Fit>(flavor && whatIf, ["server", "liveness", "node"]);
  const { instances, cores, ram, floatingip, volumes, gigabytes } = quota.value ?? {};
  const after = (
    [
      [instances, 1],
      [cores, flavor?.vcpus],
      [ram, flavor?.ram],
      [props.newAddress && floatingip, 1],
      [volumeSizes.length > 0 && volumes, volumeSizes.length],
      [volumeSizes.length > 0 && gigabytes, volumeSizes.reduce((sum, size) => sum + size, 0)],
    ] as const
  ).flatMap(([amount, each = 0]) => (amount ? [{ ...amount, used: amount.used + each * wanted }] : []));
  const over = after.filter(({ used, limit }) => limit >= 0 && used > limit).map(({ name }) => name);
  return (
    <Section title={wanted > 1 ? "Will they fit?" : "Will it fit?"}>
      <div role="status">
        {flavor && (
          <When loaded={capacity}>
            {({ fit, placed, refusals }) => (
              <>
                <ul class="concerns">
                  {fit >= wanted ? (
                    <li class="good">
                      The cell has capacity{isOperator() && ` on ${Object.keys(placed).join(", ")}`}.
                    </li>
                  ) : (
                    <li class="bad">
                      The cell has capacity for{" "}
                      {fit ? `only ${number(fit)} of ${count(wanted, "server")}` : "none of this size"}. Choose a
                      smaller size{fit ? ", or fewer" : ""}
                      {isNewGroup && ", or another placement"}.
                    </li>
                  )}
                  {volumeSizes.length > 0 && <li class="idle">The check assumes the flavor's disk, and no volumes.</li>}
                  {placement && !isNewGroup && <li class="idle">The check does not include the group's policy.</li>}
                  {over.length ? (
                    <li class="bad">
                      Over the project's quota: {over.join(", ")}. Request less, delete some, or ask an administrator
                      for more.
                    </li>
                  ) : (
                    after.length > 0 && <li class="good">The project's quota allows it.</li>
                  )}
                </ul>
                {fit < wanted && <Refusals refusals={refusals} />}
              </>
            )}
          </When>
        )}
      </div>
      <h3>Quota after creation</h3>
      <When loaded={quota}>{() => <Meters amounts={after} />}</When>
    </Section>
  );
}
