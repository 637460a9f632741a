// The actions that fix an error: those attached to it, and those registered for its message.

import { ApiError } from "../lib/http";
import { linkTo } from "../lib/kinds";
import { isOperator, me } from "../lib/session";
import type { Offer, Offers } from "./jobs";

type FixRule = [RegExp, (match: RegExpMatchArray, error: ApiError) => Offers];

export const QUOTA_EXCEEDED = /quota (exceeded|has been met)|exceed[^.]* quota|quota[^.]* exceeded/i;

/** The network APIs name an exhausted quota by its key, as in `['security_group']`. */
export const withQuotaNames = (message: string) =>
  message.replace(/^Quota exceeded for resources: \['(\w+)'\]/, (_, key: string) => {
    const name = key.replace("floatingip", "floating IP").replaceAll("_", " ");
    return `Quota exceeded for ${name.replace(/y$/, "ie")}s`;
  });

const rules: FixRule[] = [];
const attached = new WeakMap<ApiError, Offers>();

/** Offers fixes for every error whose message matches, wherever it is shown. */
export function fixFor(...rule: FixRule): void {
  rules.push(rule);
}

export function withFixes(error: ApiError, fixes: Offers): ApiError {
  attached.set(error, [...(attached.get(error) ?? []), ...fixes]);
  return error;
}

/** An error that a page detects itself, or reads from a resource. */
export const failure = (message: string, ...fixes: Offers) => withFixes(new ApiError(400, message), fixes);

/** Of several fixes with one label, the last registered or attached one is used. */
export function fixesOf(error: ApiError): Offer[] {
  const registered = rules.flatMap(([pattern, fixes]) => {
    const match = error.message.match(pattern);
    return match ? fixes(match, error) : [];
  });
  const all = [...registered, ...(attached.get(error) ?? [])].filter((it): it is Offer => Boolean(it));
  return [...new Map(all.map((it) => [it.label, it])).values()];
}

fixFor(QUOTA_EXCEEDED, (_, { project = me().project?.id }) => {
  const page = isOperator() && linkTo("project", project);
  return [page ? { label: "Edit quotas", to: page } : { label: "Show quota", to: "/project", anyRole: true }];
});
