// The fields for passwords and passcodes.

import type { Field } from "./fields";

export const CURRENT_PASSWORD: Field = {
  name: "password",
  label: "Current password",
  kind: "password",
  autocomplete: "current-password",
};

export const PASSCODE: Field = {
  name: "passcode",
  label: "Passcode",
  autocomplete: "one-time-code",
  validate: (text) => !/^(\s*\d){6}$/.test(text) && "A passcode has six digits.",
};

/** At a login, where the cell also accepts a recovery code. */
export const PASSCODE_OR_RECOVERY_CODE: Field = {
  ...PASSCODE,
  hint: "If you have lost the device, enter one of your recovery codes.",
  validate: (text) =>
    !/^(\s*\d){6}$|^([\W_]*[a-z\d]){16}[\W_]*$/i.test(text) &&
    "A passcode has six digits, and a recovery code 16 letters and digits.",
};

/** A new password and its confirmation. */
export function withConfirmation(field: Field): Field[] {
  const secret = { kind: "password", autocomplete: "new-password" } as const;
  const validate: Field["validate"] = (text, values) => text !== values[field.name] && "The passwords differ.";
  return [
    { ...secret, ...field },
    { ...secret, name: "repeated", label: "Confirm password", validate },
  ];
}

export const NEW_PASSWORD = withConfirmation({
  name: "new_password",
  label: "New password",
  validate: (text, { password }) => text === password && "The new password must differ from the current one.",
});
