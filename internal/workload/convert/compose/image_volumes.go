package compose

import (
	"regexp"
	"strings"
)

// dataDirs has the directories that common images keep in an anonymous volume. The converter cannot
// read an image. PostgreSQL's directory contains the volume of every version.
var dataDirs = map[string]string{
	"postgres": "/var/lib/postgresql", "postgis/postgis": "/var/lib/postgresql", "pgvector/pgvector": "/var/lib/postgresql",
	"ankane/pgvector": "/var/lib/postgresql", "timescale/timescaledb": "/var/lib/postgresql",
	"mysql": "/var/lib/mysql", "mysql/mysql-server": "/var/lib/mysql", "mariadb": "/var/lib/mysql", "percona": "/var/lib/mysql",
	"mongo": "/data/db", "redis": "/data", "valkey/valkey": "/data", "neo4j": "/data", "minio/minio": "/data", "zookeeper": "/data",
	"couchdb": "/opt/couchdb/data", "cassandra": "/var/lib/cassandra", "influxdb": "/var/lib/influxdb2", "rabbitmq": "/var/lib/rabbitmq",
	"clickhouse/clickhouse-server": "/var/lib/clickhouse", "prom/prometheus": "/prometheus", "prom/alertmanager": "/alertmanager",
	"confluentinc/cp-kafka": "/var/lib/kafka/data", "confluentinc/cp-zookeeper": "/var/lib/zookeeper",
	"wordpress": "/var/www/html", "nextcloud": "/var/www/html", "ghost": "/var/lib/ghost/content", "registry": "/var/lib/registry",
	"jenkins/jenkins": "/var/jenkins_home", "gitea/gitea": "/data", "dpage/pgadmin4": "/var/lib/pgadmin", "eclipse-mosquitto": "/mosquitto/data", //nolint:misspell // Mosquitto is a product
}

var hubImage = regexp.MustCompile(`^(?:docker\.io/)?(?:library/)?([\w/-]+)(?:[:@]|$)`)

// UnmountedDataDir returns the data directory of a known image, unless a mount overlaps it.
func UnmountedDataDir(image string, mounts []Mount) string {
	name := hubImage.FindStringSubmatch(image)
	if name == nil {
		return ""
	}
	dir := dataDirs[name[1]]
	if strings.HasPrefix(image[strings.Index(image, name[1]):], "influxdb:1") {
		dir = "/var/lib/influxdb"
	}
	for _, m := range mounts {
		// An application's own directory still needs a volume if only a plugin or theme is mounted in it.
		if strings.HasPrefix(dir+"/", m.Target+"/") || strings.HasPrefix(m.Target, dir+"/") && dir != "/var/www/html" {
			return ""
		}
	}
	return dir
}
