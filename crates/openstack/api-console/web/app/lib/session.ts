// The login session. Its token is in an HttpOnly cookie.

import { asApiError, get, identity, post, remove, unauthorized } from "./http";
import type { NamedResource } from "./openstack";
import { Shared } from "./shared";

export interface Session {
  user: NamedResource & { domain: string };
  project: NamedResource | null;
  /** Empty if the token has no project. An operator is then shown the project `admin`. */
  roles: string[];
  operator: string | null;
  operator_role: "full" | "read-only" | null;
  /** Whether it began with `mainstay console login`. */
  is_emergency: boolean;
  unix_user: string | null;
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
export const mayChange = () =>
  isOperator() ? me().operator_role !== "read-only" : Boolean(session.value?.roles.includes("member"));

/**
 * Sends a request that revokes the token and sets another. Until its response arrives, no tab may check the session: it
 * would seem to have ended.
 */
export const replaceToken = async <T>(request: () => Promise<T>): Promise<T> => navigator.locks.request(PATH, request);

export async function refresh(): Promise<void> {
  try {
    const found = await navigator.locks.request(PATH, { mode: "shared" }, () => get<Session>(PATH));
    // A provider's login returns to the page without a project.
    const now = session.value ? found : await enterProject(found);
    if (JSON.stringify(now) !== JSON.stringify(session.value)) session.value = now;
  } catch (error) {
    const apiError = asApiError(error);
    if (session.value && apiError.isRetryable) return;
    if (session.value || apiError.status !== 401) logoutReason.value = `${apiError.message} ${apiError.advice}`;
    session.value = null;
  }
}

export const myProjects = async () => (await get<{ projects: NamedResource[] }>(identity("auth/projects"))).projects;

async function begin(login: Login): Promise<Session> {
  const begun = await replaceToken(() => post<Session>(PATH, login));
  if ("project" in login) localStorage.setItem(LAST_PROJECT, login.project);
  return begun;
}

/** Scopes a session without a project to the last one, or else the first. */
async function enterProject(current: Session): Promise<Session> {
  if (current.roles.length) return current;
  try {
    const all = await myProjects();
    const chosen = all.find(({ id }) => id === localStorage.getItem(LAST_PROJECT)) ?? all[0];
    return chosen ? await begin({ project: chosen.id }) : current;
  } catch (error) {
    // An operator needs no project, and needs the console most while the store is unavailable.
    if (current.operator) return current;
    throw error;
  }
}

export async function logIn(login: Login): Promise<void> {
  const begun = await enterProject(await begin(login));
  logoutReason.value = "";
  session.value = begun;
}

export async function logOut(): Promise<void> {
  session.value = await remove(PATH).then(() => null);
  logoutReason.value = "";
}

unauthorized.listen(() => session.value && refresh());
