import { Link } from "wouter";
import { useCan } from "../../auth/session";
import { Badge } from "../../components/layout";
import { age, time } from "../../format";
import { nodeUrl } from "../../routes";
import type { VmProps } from "./model";

export const VmState = ({ vm }: VmProps) => (
  <span className="row tight">
    <Badge status={vm.state} />
    {vm.updating && !["importing", "restoring", "creating", "deleting"].includes(vm.state) && (
      <Badge status="updating" />
    )}
  </span>
);

export const Host = ({ vm }: VmProps) =>
  useCan()("cluster-read") && vm.host ? <Link href={nodeUrl(vm.node_id)}>{vm.host}</Link> : vm.host;

export const BackupAge = ({ vm }: VmProps) => (
  <span title={vm.backup_error || time(vm.backup_time)}>
    {vm.backup_time ? age(vm.backup_time) : "none"} {vm.backup_error && <Badge status="failing" />}
  </span>
);
