import { ApiError } from "../api/client";
import { Caution } from "../components/Action";

/** confirmable sends a request. If the server wants a confirmation, the action's dialog asks for it. */
export async function confirmable(accepted: string[], send: (confirm: boolean) => Promise<unknown>) {
  try {
    return await send(false);
  } catch (error) {
    if (!(error instanceof ApiError) || error.problem.field !== "confirm") throw error;
    const warning = `${error.problem.reason}. Confirm only if this is the person you mean.`;
    // The form may have changed since the warning was shown.
    return accepted.includes(warning) ? send(true) : new Caution([warning]);
  }
}
