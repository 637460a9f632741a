// The state of the user's own account.

import { useGet } from "./load";

export type Source = "local" | "ldap" | "federation";

/** The identity provider of this login. */
export interface LoginProvider {
  id: string;
  protocol: string;
  /** For the device flow. */
  client: {
    id: string;
    needs_secret: boolean;
    needs_id_token: boolean;
    needs_browser: boolean;
    keystoneauth: string;
    discovery_url: string;
    scope: string;
    ca_certificates: string;
  } | null;
}

export interface OwnAccount {
  source: Source;
  is_changeable: boolean;
  is_password_locked: boolean;
  password_expires_at: string | null;
  has_second_factor: boolean;
  is_second_factor_required: boolean;
  /** The number of unused ones; `null`: the user has added no device. */
  recovery_codes: number | null;
  provider?: LoginProvider | null;
}

export const ACCOUNT = "/console/account";
export const SOURCES: Record<Source, string> = { local: "Local", ldap: "LDAP", federation: "SSO" };

export const useAccount = () => useGet<OwnAccount>(ACCOUNT, []);
