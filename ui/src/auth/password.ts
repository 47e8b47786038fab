import { api, result, token } from "../api/client";
import type { Api } from "../api/types";

export interface Credentials {
  username: string;
  password: string;
  code?: string;
  passkey?: string;
}

export type Challenge = Api<"SecondFactorChallenge">;

const storageKey = (username: string) => `berth.device.${username.trim().toLowerCase()}`;

/** saveDeviceKey exempts this browser from the delays that failed logins elsewhere cause. */
export const saveDeviceKey = (username: string, key: string) => localStorage.setItem(storageKey(username), key);

/** passwordLogin stores the token of a new login, or returns the challenge for a second factor. */
export async function passwordLogin(credentials: Credentials): Promise<Challenge | undefined> {
  const device_key = localStorage.getItem(storageKey(credentials.username)) ?? "";
  const body = { ...credentials, device_key, origin: location.origin };
  const response = await result(api.POST("/v1/auth/password", { body }));
  if (!response.issued) return response.challenge;
  saveDeviceKey(credentials.username, response.device_key);
  token.set(response.issued.secret);
}

function requirePasskeys() {
  if (!("PublicKeyCredential" in window && "parseRequestOptionsFromJSON" in PublicKeyCredential))
    throw new Error("Passkeys need a recent browser and HTTPS.");
}

/** createPasskey returns the browser's response to the options of a registration. */
export async function createPasskey(options: string): Promise<string> {
  requirePasskeys();
  const json = JSON.parse(options) as PublicKeyCredentialCreationOptionsJSON;
  const publicKey = PublicKeyCredential.parseCreationOptionsFromJSON(json);
  return JSON.stringify(await navigator.credentials.create({ publicKey }));
}

/** signWithPasskey returns the browser's response to the options of a challenge. */
export async function signWithPasskey(options: string): Promise<string> {
  requirePasskeys();
  const json = JSON.parse(options) as PublicKeyCredentialRequestOptionsJSON;
  const publicKey = PublicKeyCredential.parseRequestOptionsFromJSON(json);
  return JSON.stringify(await navigator.credentials.get({ publicKey }));
}
