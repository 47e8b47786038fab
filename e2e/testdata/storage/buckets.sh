# Ceph on one host, with a volume and buckets.
# Usage: CLOUDLAB_HOSTS=1 cloudlab run bash buckets.sh [STEP...]
# shellcheck shell=bash source=e2e/cloudlab/ceph.sh
. cloudlab/ceph.sh
LIMIT=900 INTERVAL=1

# bucket NAME FIELD... prints a bucket.
bucket() { printf 'bucket "%s" {\n%s\n}\n' "$1" "$(printf '%s\n' "${@:2}")"; }
# as TENANT COMMAND... runs a command with a tenant's token, in its namespace.
as() { BERTH_NAMESPACE=$1 BERTH_TOKEN=$(cat "$LAB/$1.token") "${@:2}"; }
apply() { berth apply -wait 15m -f - <<<"$1"; }
# The radosgw of Ceph 18 changes its process name, but not its command line.
gateway_pid() { cloudlab on h1 pgrep "$@" -f '^[^ ]*radosgw -n '; }
no_gateway() { ! gateway_pid; }

first() {
	say 'One host stores a volume and a bucket'
	refused 'not enabled' apply "$(bucket early 'quota = "1GiB"')"
	use_gateway "$(original radosgw)"
	add_disk h1 a
	show berth storage enable -yes -osd-memory 896MiB
	show berth volume create -pool ceph -size 16MiB data
	no_gateway || fail 'radosgw runs without a bucket'
	berth operator snapshot save "$LAB/before.snap"
	show berth apply -wait 15m -f "$examples/bucket.hcl"
	until_true prints 'hello from a bucket' berth job logs greet
	s3_login photos photos
	prints 'hello from a bucket' s3 photos get s3://photos/greeting - || fail 's3cmd cannot read the object'
	show berth storage status
	[ "$(gateway_pid -u 0 -c)/$(gateway_pid -c)" = 0/1 ] || fail 'radosgw runs as root, or not at all'

	say 'New keys replace the old ones'
	apply "$(bucket photos 'quota = "1GiB"' 'key_version = 1')"
	refused InvalidAccessKeyId s3 photos ls s3://photos
	s3_login photos photos
	prints 'hello from a bucket' s3 photos get s3://photos/greeting - || fail 'the new keys do not work'
}

tenants() {
	say "A tenant's buckets are limited, and private"
	for tenant in red blue; do
		berth namespace apply $tenant
		berth token create -t '{{.secret}}' $tenant admin:$tenant >"$LAB/$tenant.token"
	done
	refused 'its limit is 5 GiB' as red apply "$(bucket photos 'quota = "6GiB"')"
	apply 'limits "red" { max_bucket_storage = "10MiB" }'
	refused 'invalid bucket name' as red apply "$(bucket x 'quota = "8MiB"')"
	refused reserved as red apply "$(bucket admin 'quota = "8MiB"')"
	as red apply "$(bucket photos 'quota = "8MiB"')"
	refused 'would have 11 MiB' as red apply "$(bucket more 'quota = "3MiB"')"
	as red s3_login photos red
	omits . s3 red ls s3://photos || fail "the tenant sees another namespace's bucket of the same name"
	refused 'TooManyBuckets' s3 red mb s3://second
	refused 'secret-read' as blue berth var get -namespace red buckets/photos
	refused 'cluster-write' as blue apply "$(bucket photos 'quota = "1MiB"' "adopt = \"$(bucket_item photos id)\"")"

	say 'The quota holds, and can grow'
	head -c 5M /dev/urandom >"$LAB/five"
	s3 red put "$LAB/five" s3://photos/a
	refused QuotaExceeded s3 red put "$LAB/five" s3://photos/b
	as red apply "$(bucket photos 'quota = "10MiB"')"
	s3 red put "$LAB/five" s3://photos/b
	until_true prints '^berth_bucket_quota_bytes.*namespace="red"} 1.048576e\+07' metrics
}

ownership() {
	say 'Only the owner reads an object by its full name'
	local object
	object=s3://$(bucket_item photos id):photos/greeting
	prints 'hello from a bucket' s3 photos get "$object" - || fail 'the owner cannot read the object'
	refused 403 s3 red get "$object" -

	say 'The variable is repaired, but another one of its name is not replaced'
	as red berth var delete buckets/photos
	until_true as red bucket_item photos secret_key
	as blue berth var put buckets/mine note=precious
	as blue berth apply -detach -f - <<<"$(bucket mine 'quota = "1MiB"')"
	until_true prints 'is not this bucket' as blue berth describe bucket mine
	as blue berth delete -yes bucket mine
	[ "$(as blue bucket_item mine note)" = precious ] || fail "the tenant's variable has changed"

	say 'A bucket keeps its quota, whatever its owner does to the variable and the S3 name'
	as blue apply "$(bucket swift 'quota = "8MiB"' 'force_destroy = true')"
	refused 'still has bucket "swift"' berth namespace delete blue
	omits 'buckets/swift' as blue berth get all -o hcl || fail "the export has the bucket's variable"
	prints "adopt = \"$(as blue bucket_item swift id)\"" as blue berth get bucket -o hcl || fail 'the export lacks the ID'
	as blue s3_login swift blue
	s3 blue rb s3://swift
	s3 blue mb s3://renamed || s3 blue ls s3://swift # the controller may have been faster
	s3 blue put "$LAB/five" "$(s3 blue ls | awk '{ print $3 }')/a"
	as blue berth var put buckets/swift id=other
	as blue berth apply -detach -f - <<<"$(bucket swift 'quota = "1MiB"' 'force_destroy = true')"
	until_true prints '^berth_bucket_used_bytes.bucket="swift".* 5.24288e\+06' metrics
	until_true refused QuotaExceeded s3 blue put "$examples/bucket.hcl" "$(s3 blue ls | awk '{ print $3 }')/b"
	as blue berth delete -yes bucket swift

	say 'A deletion needs an explicit order, and a successor inherits nothing'
	refused 'not empty \(objects: 2\)' as red berth delete -yes bucket photos
	as red apply "$(bucket photos 'quota = "10MiB"' 'force_destroy = true')"
	as red berth delete -yes bucket photos
	until_true mentions 'not found' as red berth describe bucket photos
	refused 'not found' as red bucket_item photos id
	as red apply "$(bucket photos 'quota = "10MiB"')"
	refused 'InvalidAccessKeyId' s3 red ls s3://photos
	as red s3_login photos red
	omits . s3 red ls s3://photos || fail 'the new bucket has objects'
}

network() {
	say 'A workload on a tenant network reaches the bucket through its gateway'
	ip address add 203.0.113.254/24 dev public
	echo 1 >/proc/sys/net/ipv4/ip_forward # of the lab's namespace, which is the upstream router
	berth network enable -wait 15m
	sed 's/^  subnets .*/&\n  router_addresses = ["203.0.113.254"]/' "$examples/../cloud/public.hcl" | berth apply -wait 15m -f -
	as red apply 'network "private" {
	  subnets = ["10.0.0.0/24"]
	  gateway = "public"
	}'
	sed 's/^  group "g" {/&\n network {\n attach "private" {}\n }/' "$examples/bucket.hcl" >"$LAB/attached.hcl"
	as red berth apply -wait 15m -f "$LAB/attached.hcl" -var quota=10MiB
	until_true prints 'hello from a bucket' as red berth job logs greet
	grep -E 'beast: .* 203\.0\.113\.[0-9]+ .*PUT /photos/greeting' "$LAB/h1/agent/ceph/log/radosgw.log" || fail 'the request did not come from the tenant network'
	s3 red rm s3://photos/greeting
	as red berth delete -yes bucket photos
}

backups() {
	say 'restic uses a bucket, and so do backups'
	apply "$(bucket backups 'quota = "1GiB"' 'force_destroy = true')"
	local location access secret
	location=s3:$(bucket_item backups endpoint)/backups access=$(bucket_item backups access_key) secret=$(bucket_item backups secret_key)
	own() { RESTIC_PASSWORD=secret AWS_ACCESS_KEY_ID=$access AWS_SECRET_ACCESS_KEY=$secret timeout 600 restic --no-cache -q -r "$location/own" "$@"; }
	head -c 20M /dev/urandom >"$LAB/witness"
	own init
	own backup --stdin <"$LAB/witness"
	own dump latest stdin | cmp - "$LAB/witness"
	berth var put backups password=secret access_key="$access" secret_key="$secret"
	apply "backup_target \"default\" {
	  location    = \"$location/berth\"
	  credentials = \"default/backups\"
	}" 2>&1 | tee "$LAB/out"
	grep -q 'shares its disks' "$LAB/out" || fail 'apply gives no warning'
	show berth backup create volume/data
	show berth backup verify volume/data
	prints 'backup target default shares its disks with the pool ceph' berth storage status || fail 'there is no warning'
	berth delete -yes backup_target default
	berth delete -yes bucket backups
	until_true mentions 'not found' berth describe bucket backups
}

restore() {
	say 'An older state deletes nothing, and an operator adopts the bucket'
	local id gateway
	id=$(bucket_item photos id) gateway=$(gateway_pid)
	berth operator snapshot restore -yes "$LAB/before.snap"
	until_true prints "bucket photos has no resource.*$id" berth storage status
	prints 'hello from a bucket' s3 photos get s3://photos/greeting - || fail 'the bucket is not served'
	berth apply -detach -f - <<<"$(bucket other 'quota = "1GiB"' "adopt = \"$id\"" 'force_destroy = true')"
	until_true prints 'is named "photos"' berth describe bucket other
	berth delete -yes bucket other
	until_true mentions 'not found' berth describe bucket other
	berth volume delete -yes -purge data
	berth delete -yes storage_pool ceph
	refused 'holds data' berth delete -yes ceph default
	apply "$(bucket photos 'quota = "1GiB"' "adopt = \"$id\"")"
	refused 'belongs to bucket "photos"' apply "$(bucket other 'quota = "1GiB"' "adopt = \"$id\"")"
	s3_login photos photos
	prints 'hello from a bucket' s3 photos get s3://photos/greeting - || fail 'the adopted bucket is empty'
	[ "$(gateway_pid)" = "$gateway" ] || fail 'the gateway was restarted'

	say 'The gateway stops with the last bucket, and then the cluster can be deleted'
	refused 'used by bucket' berth delete -yes ceph default
	s3 photos rm s3://photos/greeting
	berth delete -yes bucket photos
	until_true no_gateway
	until_true berth delete -yes ceph default
	until_true mentions 'not enabled' berth storage status
}

[ $# -gt 0 ] || set -- first tenants ownership network backups restore
for step; do "$step"; done
say 'Done'
