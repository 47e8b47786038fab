#!/bin/bash
# start.sh COUNT OPTION... ARGUMENT... runs an executable JAR, or a WAR in Tomcat. COUNT is the number of JVM options.
set -euo pipefail
java=(java "-Xmx$((BERTH_MEMORY_MIB * 6 / 10))m" -XX:+ExitOnOutOfMemoryError)
((BERTH_MEMORY_MIB > 1024)) || java+=(-XX:+UseSerialGC -XX:TieredStopAtLevel=1)
java+=("${@:2:$1}")
shift $(($1 + 1))
cd /tmp

app=/upload/app
[[ -e $app ]] || app=/local/app
home=/usr/share/tomcat10
mkdir -p tomcat/{conf,lib,temp,webapps/ROOT}
if [[ ! -e $app ]]; then
	echo 'Deploy a JAR or WAR: berth pack upgrade NAME -upload app=FILE' >tomcat/webapps/ROOT/index.html
elif grep -q '^Main-Class:' <(unzip -p $app META-INF/MANIFEST.MF 2>/dev/null); then
	exec "${java[@]}" -jar $app "$@"
elif grep -q '^WEB-INF/' <(unzip -Z1 $app 2>/dev/null); then
	unzip -qo $app -d tomcat/webapps/ROOT || (($? == 1)) # 1: warnings
else
	echo "the file is neither an executable JAR (it has no Main-Class) nor a WAR (it has no WEB-INF)" >&2
	exit 65
fi

cp /local/server.xml $home/etc/{web.xml,catalina.properties} tomcat/conf
ln -s /usr/share/tomcat-jakartaee-migration/lib/*.jar tomcat/lib
exec "${java[@]}" -Dcatalina.home=$home -Dcatalina.base=/tmp/tomcat -Djava.io.tmpdir=/tmp/tomcat/temp \
	-Dorg.apache.catalina.startup.EXIT_ON_INIT_FAILURE=true \
	-cp $home/bin/bootstrap.jar:$home/bin/tomcat-juli.jar org.apache.catalina.startup.Bootstrap start
