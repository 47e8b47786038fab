package translate

import (
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
)

// officialImages lists common Docker Official Images. Docker Hub has no other images without a
// slash in their name, so a name that is missing here was probably built on the host.
//
//nolint:misspell // Mosquitto is a product
var officialImages = strings.Fields(`adminer aerospike almalinux alpine amazoncorretto amazonlinux arangodb archlinux backdrop bash
	buildpack-deps busybox caddy cassandra centos chronograf clickhouse clojure composer consul convertigo couchbase couchdb crate dart
	debian docker drupal eclipse-mosquitto eclipse-temurin eggdrop elasticsearch elixir emqx erlang fedora flink fluentd friendica gcc
	geonetwork ghost golang gradle groovy haproxy haskell hello-world httpd influxdb irssi java jenkins jetty joomla jruby julia kapacitor
	kibana kong logstash mariadb matomo maven mediawiki memcached mongo mongo-express monica mono mysql nats nats-streaming neo4j
	nextcloud nginx node odoo openjdk oraclelinux orientdb owncloud percona perl php phpmyadmin plone postfixadmin postgres pypy python
	r-base rabbitmq redis redmine registry rethinkdb rocket.chat rockylinux ros ruby rust sentry solr sonarqube spark storm swift
	teamspeak telegraf tomcat tomee traefik ubuntu unit varnish vault websphere-liberty wordpress xwiki yourls znc zookeeper`)

// IsLocalImage reports whether an image's name suggests that no registry has it.
func IsLocalImage(image string) bool {
	if image == "" || strings.ContainsAny(image, "$@\ufdd0") || strings.Contains(image, "-archive:") {
		return false
	}
	name, _, _ := strings.Cut(image, ":")
	return strings.HasPrefix(image, "localhost/") || strings.HasSuffix(image, ":local") ||
		!strings.Contains(image, "/") && !slices.Contains(officialImages, name)
}

// LocalImage adds a step for an image that may exist only on the host that ran the original.
func (c *Converter) LocalImage(config *Block, n *Node, image string) {
	c.Once(Step, config, n, "Berth cannot use Docker's local images; if %s is not in a registry, push it to one and set image, "+
		"or run on the node: docker save %s | ctr -n berth images import -", image, shellescape.Quote(image))
}
