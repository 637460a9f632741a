// Who is logged in. The token itself is in a cookie that no script can read.

import { asRefusal, get, identity, post, remove, turnedAway } from "./http";
import type { Named } from "./openstack";
import { Shared } from "./shared";

export interface Session {
  user: Named & { domain: string };
  project: Named | null;
  roles: string[];
  operator: string | null;
  is_credential: boolean;
  public_url: string;
  region: string;
}

export type Login = { identity: object } | { project: string } | { ticket: string };

const PATH = "/console/session";
const LAST_PROJECT = "project";

/** `undefined`: not known yet. `null`: nobody. */
export const session = new Shared<Session | null | undefined>(undefined);
/** Why the login form is shown. */
export const farewell = new Shared("");

/** For parts that are only drawn while somebody is logged in. */
export const me = () => session.value as Session;
export const isOperator = () => Boolean(session.value?.operator);
export const mayChange = () => Boolean(session.value?.roles.includes("member"));

export async function refresh(): Promise<void> {
  try {
    const now = await get<Session>(PATH);
    if (JSON.stringify(now) !== JSON.stringify(session.value)) session.value = now;
  } catch (error) {
    const refusal = asRefusal(error);
    if (session.value && refusal.passes) return;
    if (session.value || refusal.status !== 401) farewell.value = `${refusal.message} ${refusal.advice}`;
    session.value = null;
  }
}

export const myProjects = async () => (await get<{ projects: Named[] }>(identity("auth/projects"))).projects;

export async function logIn(login: Login): Promise<void> {
  const begun = await post<Session>(PATH, login);
  if (!begun.project) {
    const all = await myProjects();
    const chosen = all.find(({ id }) => id === localStorage.getItem(LAST_PROJECT)) ?? all[0];
    if (chosen) return logIn({ project: chosen.id });
  }
  if ("project" in login) localStorage.setItem(LAST_PROJECT, login.project);
  farewell.value = "";
  session.value = begun;
}

export async function logOut(): Promise<void> {
  session.value = await remove(PATH).then(() => null);
  farewell.value = "";
}

turnedAway.listen(refresh);
