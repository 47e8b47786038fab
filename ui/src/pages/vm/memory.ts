import type { Api } from "../../api/types";
import { mib, num } from "../../format";

/** describeMemory describes the memory of a VM in a pool that overcommits, as `berth vm status` does, or returns "". */
export function describeMemory({ memory_mib, overcommitted_mib, overcommit_obstacle, memory_use: use }: Api<"VMInfo">) {
  if (overcommit_obstacle) return `Reserved in full, because ${overcommit_obstacle}`;
  if (num(overcommitted_mib) === 0) return "";
  const parts = [
    `${mib(Math.max(0, num(memory_mib) - num(overcommitted_mib)))} of ${mib(memory_mib)} reserved`,
    use && `${mib(use.used_mib)} in use`,
    num(use?.balloon_mib) > 0 && `${mib(use?.balloon_mib)} taken by the balloon`,
    use?.mergeable && "merged within its project",
  ];
  return parts.filter(Boolean).join(", ") + (use?.no_balloon_driver ? "; the guest has no balloon driver" : "");
}
