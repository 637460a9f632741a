// The login session. Its token is in an HttpOnly cookie.

import { asApiError, get, identity, post, remove, unauthorized } from "./http";
import type { NamedResource } from "./openstack";
import { Shared } from "./shared";

export interface Session {
  user: NamedResource & { domain: string };
  project: NamedResource | null;
  roles: string[];
  operator: string | null;
  is_credential: boolean;
  public_url: string;
  region: string;
}

export type Login = { identity: object } | { project: string } | { ticket: string };

const PATH = "/console/session";
const LAST_PROJECT = "project";

/** `undefined`: not loaded yet. `null`: logged out. */
export const session = new Shared<Session | null | undefined>(undefined);
/** Why the login form is shown. */
export const logoutReason = new Shared("");

/** For components that render only during a session. */
export const me = () => session.value as Session;
export const isOperator = () => Boolean(session.value?.operator);
export const mayChange = () => isOperator() || Boolean(session.value?.roles.includes("member"));

export async function refresh(): Promise<void> {
  try {
    const now = await get<Session>(PATH);
    if (JSON.stringify(now) !== JSON.stringify(session.value)) session.value = now;
  } catch (error) {
    const apiError = asApiError(error);
    if (session.value && apiError.isRetryable) return;
    if (session.value || apiError.status !== 401) logoutReason.value = `${apiError.message} ${apiError.advice}`;
    session.value = null;
  }
}

export const myProjects = async () => (await get<{ projects: NamedResource[] }>(identity("auth/projects"))).projects;

export async function logIn(login: Login): Promise<void> {
  const begun = await post<Session>(PATH, login);
  if (!begun.project) {
    const all = await myProjects();
    const chosen = all.find(({ id }) => id === localStorage.getItem(LAST_PROJECT)) ?? all[0];
    if (chosen) return logIn({ project: chosen.id });
  }
  if ("project" in login) localStorage.setItem(LAST_PROJECT, login.project);
  logoutReason.value = "";
  session.value = begun;
}

export async function logOut(): Promise<void> {
  session.value = await remove(PATH).then(() => null);
  logoutReason.value = "";
}

unauthorized.listen(refresh);
