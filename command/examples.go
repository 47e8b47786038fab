package command

import (
	"strings"

	"github.com/spf13/cobra"
)

// examples holds the example command lines for the help, by command path. A test parses each one.
var examples = map[string][]string{
	"job run":      {"berth run web.hcl", "berth run -var version=1.4 -wait 5m web.hcl", "berth run -follow report.hcl > report.txt"},
	"job status":   {"berth status", "berth status -n shop web", "berth status -o yaml web", "berth status -A -watch"},
	"apply":        {"berth apply -f shop.hcl", "berth apply -f config/ -var env=prod -dry-run", "berth apply -f config/ -set shop -prune"},
	"get":          {"berth get limits", "berth get job web -o hcl", "berth get all -A -o hcl > cluster.hcl"},
	"pack install": {"berth pack install postgresql orders", "berth pack install ./shop shop -f prod.yaml -set replicas=3"},
	"pack upgrade": {"berth pack upgrade orders -set replicas=3", "berth pack upgrade shop oci://registry.example.com/packs/shop:1.1.0"},
	"pack run":     {"berth pack run orders", "berth pack run orders backup"},
	"describe":     {"berth describe limits lab"},
	"delete":       {"berth delete limits lab", "berth delete -f shop.hcl"},
	"ps":           {"berth ps", "berth ps -a web", "berth ps -A"},
	"top":          {"berth top", "berth top -sort memory -watch web"},
	"job logs":     {"berth logs web", "berth logs -f -tail 20 web", "berth logs -index 2 web proxy", "berth logs -since 10m -timestamps web"},
	"job exec":     {"berth exec web sh", "berth exec -index 1 -task proxy web cat /local/proxy.conf"},
	"job stop":     {"berth stop web", "berth stop -purge -yes web"},
	"job start":    {"berth job start web", "berth job start -follow report"},
	"job restart":  {"berth job restart web", "berth job restart -group api -timeout 10m shop"},
	"job wait":     {"berth job wait train", "berth job wait -timeout 2h prepare train"},
	"job list":     {"berth job list", "berth job list -n '*'"},
	"job plan":     {"berth job plan -var version=1.4 web.hcl"},
	"job scale":    {"berth job scale web 5", "berth job scale -reason 'sale' shop api 20", "berth job scale -status web"},
	"job revert":   {"berth job revert web", "berth job revert web 3"},
	"job dispatch": {"berth job dispatch -meta input=a.png -follow convert"},
	"host setup":   {"berth host setup", "berth host setup -dry-run containers vms", "berth host setup -role server -yes networks"},
	"explain":      {"berth explain training"},

	"peer token":  {"berth peer token -context eu us | berth peer join -context us -", "berth peer token -ttl 24h -share shop -advertise eu.example.com:7465 us"},
	"context add": {"berth context add -addr 10.1.0.1:7461 lab", "berth login -context eu -addr https://berth.eu.example.com:7460"},
	"context use": {"berth context use eu", "berth status -context '*'", "berth apply -f shop.hcl -context eu,us -context-var us:replicas=5"},

	"alloc list":            {`berth alloc list -filter 'job == "web" and status == "running"'`},
	"alloc logs":            {"berth alloc logs -f -tail 20 8f3a", "berth alloc logs -stderr 8f3a proxy"},
	"alloc migrate":         {"berth alloc migrate -node n2 8f3a"},
	"alloc poweroff":        {"berth alloc poweroff -grace 10m 8f3a", "berth alloc poweroff -force 8f3a"},
	"alloc snapshot create": {"berth alloc snapshot create -memory 8f3a before-upgrade"},
	"backup create":         {"berth backup create volume/pgdata", "berth backup create -target offsite 8f3a"},
	"backup adopt":          {"berth backup adopt -n shop 4f1c09aa/9b2e77d0", "berth backup adopt -n '*' 4f1c09aa"},
	"backup restore":        {"berth backup restore -to pgdata-old -pool fast volume/pgdata"},
	"deployment promote":    {"berth deployment promote 51c2"},

	"history":           {"berth history -since 12h", "berth history -n shop volume/pgdata", "berth history -user bob -action deleted"},
	"history jobs":      {"berth history jobs -result failed -since 7d", "berth history jobs train"},
	"history result":    {"berth history result train", "berth history result -spec 4182-0 > train.hcl"},
	"usage":             {"berth usage -since 30d -by user", "berth usage -month 2026-11 -by job -csv > november.csv", "berth usage -since 1d -idle-gpus"},
	"health":            {"berth health", "berth health -n shop -json"},
	"notification test": {"berth notification test ops"},
	"silence":           {"berth silence -cluster -for 4h -comment 'new power supply' n1 'node//n1/*'", "berth silence -n shop migration 'job/shop/db/*'"},

	"var put":        {"berth var put shop/db user=shop password=@password.txt"},
	"var get":        {"berth var get -key password shop/db"},
	"certificate ca": {"berth certificate ca > ca.pem"},
	"mesh calls":     {"berth mesh calls -window 10m"},
	"mesh bundle":    {"berth mesh bundle > bundle.pem"},
	"volume create":  {"berth volume create -size 20GiB -pool fast -owner 999:999 pgdata", "berth volume create -shared -size 500GiB -pool nas checkpoints", "berth volume create -node n1 -owner 999:999 postgres"},
	"volume move":    {"berth volume move -pool fast pgdata", "berth volume move -node n2 scratch"},
	"volume rename":  {"berth volume rename pgdata pgdata-old"},
	"volume update":  {"berth volume update -backup-schedule '0 2 * * *' -backup-keep 14 pgdata"},
	"image prefetch": {"berth image prefetch nginx:1.27 -pool web", "berth image prefetch -job shop -filter 'meta.rack == \"r1\"'"},
	"image import":   {"berth image import debian-12 debian-12-generic-amd64.qcow2", "berth image import shop:7 shop.tar", "berth image import nginx:1.27 docker://nginx:1.27"},
	"image download": {"berth image download debian-13", "berth image download -private -refresh ubuntu-24.04"},
	"image build":    {"berth image build curl jq", "berth image build -tag tools:1 -refresh curl jq"},
	"image search":   {"berth image search -A -version '< 2.17.1' log4j-core"},

	"replication switchover": {"berth replication switchover -context us db"},
	"replication rehearse":   {"berth replication rehearse -context us db", "berth replication rehearse -context us -network drill -name db-drill db"},

	"storage enable": {"berth storage enable", "berth storage enable -network 10.0.9.0/24 h1 h2 h3", "berth storage enable -wipe h1:/dev/sdb h1"},
	"storage remove": {"berth storage remove h1:wwn-0x5000c500a1b2c3d4", "berth storage remove h4"},

	"network enable":  {"berth network enable", "berth network enable -underlay-mtu 9000"},
	"network status":  {"berth network status shop"},
	"network trace":   {"berth network trace 'shop.web[0]' 'shop.db[0]' 5432/tcp", "berth network trace 198.51.100.7 www 443/tcp"},
	"network capture": {"berth network capture -duration 30s 3f0c2d11 web.pcap", "berth network capture -network back 3f0c2d11 | tcpdump -n -r - port 5432"},

	"node list":             {`berth node list -filter 'status == "down"'`},
	"node drain":            {"berth node drain -deadline 30m -reason 'kernel update' n1", "berth node drain -dry-run n1", "berth node drain -disable n1"},
	"incident close":        {"berth incident close -note 'replaced the disk' 41"},
	"node maintain start":   {"berth node maintain start -job patch -reboot -pool web october", "berth node maintain start -reboot -max-nodes 4 -constraint 'kernel.version != 6.12.9' kernel"},
	"node maintain skip":    {"berth node maintain skip october n7"},
	"operator debug":        {"berth operator debug", "berth operator debug -node n7 n7.tar.gz"},
	"node clear":            {"berth node clear n1", "berth node clear n1 kernel-oops"},
	"node power":            {"berth node power", "berth node power -events gpu"},
	"node wake":             {"berth node wake n1"},
	"node crashes":          {"berth node crashes", "berth node crashes 3f2a"},
	"node taint":            {"berth node taint -add dedicated=gpu:keep_off n1", "berth node taint -remove dedicated n1"},
	"namespace apply":       {"berth namespace apply -quota cpu=64,memory=256GiB,gpu=8 research"},
	"reservation create":    {"berth reservation create -count 4 -job training -end 48h big-run"},
	"operator keyring wrap": {"berth operator keyring wrap -url https://bao.example.com:8200 -key berth -service-token-file /run/berth-token/token"},
	"timeshare switch":      {"berth timeshare switch office", "berth timeshare switch office night -hold 2h"},
	"sidecar revert":        {"berth sidecar revert logs"},

	"login":        {"berth login -addr https://berth.example.org:7460 -ca-cert cluster-ca.pem"},
	"user create":  {"berth user create alice -role developer:shop", "berth user create root -role admin -display-name 'Site admin'"},
	"user update":  {"berth user update alice -group design -unix 1001:1001"},
	"token create": {"berth token create -ttl 720h ci developer:shop"},
	"policy apply": {"berth policy apply -allow shop=submit,logs -cluster cluster-read deploy"},

	"agent":                     {"berth agent -dev", "berth agent -servers 10.0.0.1,10.0.0.2,10.0.0.3 -meta rack=r1"},
	"server":                    {"berth server -bootstrap-expect 1", "berth server -config /etc/berth.d"},
	"cluster check":             {"berth cluster check", "berth cluster check -node h3 -json"},
	"cluster init":              {"berth cluster init -advertise 10.0.0.1"},
	"cluster token create":      {"berth cluster token create", "berth cluster token create -role server"},
	"operator snapshot restore": {"berth operator snapshot restore cluster.backup", "berth operator snapshot restore -passphrase-file passphrase.txt -images-only /mnt/backups"},
	"operator snapshot save":    {"berth operator snapshot save -passphrase-file passphrase.txt cluster.backup"},
	"events":                    {"berth events -topic job,deployment"},
}

// addExample sets the examples of cmd. A top-level shortcut shares those of its job subcommand.
func addExample(cmd *cobra.Command) {
	path := strings.TrimPrefix(cmd.CommandPath(), "berth ")
	lines := examples[path]
	if lines == nil {
		lines = examples["job "+path]
	}
	if lines != nil {
		cmd.Example = "  " + strings.Join(lines, "\n  ")
	}
}
