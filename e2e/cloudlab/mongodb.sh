# The upstream image of MongoDB cannot be pulled in the lab, so make_image writes $LAB/mongodb.tar from what `make mongodb` installs.
# shellcheck shell=bash
prefix=$(realpath "$(dirname "$(realpath "$(command -v mongod)")")/..")
[ -x "$prefix/bin/node" ] || { echo 'mongod is not the one from make mongodb' && exit 77; }

make_image() (
	mkdir -p "$LAB/image/links/usr/bin"
	cd "$LAB/image" || exit
	ln -s /opt/bin/{mongod,mongosh,node} links/usr/bin
	tar -cf layer.tar -C "$(image_dir libstdc++6)" .
	tar -rf layer.tar -C links usr/bin/{mongod,mongosh,node}
	libraries=$(ldd "$prefix"/bin/{mongod,node} | awk -v prefix="$prefix/" 'index($3, prefix) == 1 { print "lib/" $1 }' | sort -u)
	# shellcheck disable=SC2086 # one argument per library
	tar -rhf layer.tar -C "$prefix" --transform 's|^|opt/|' bin/mongod bin/node $libraries
	tar -rf layer.tar -C "$prefix" --transform 's|^|opt/|S' --exclude '*.map' --exclude '*.d.ts' bin/mongosh lib/node_modules/mongosh
	printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=/usr/bin"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$(dpkg --print-architecture)" "$(openssl dgst -sha256 -r layer.tar | cut -c 1-64)" >config.json
	echo '[{"Config":"config.json","RepoTags":["berth.test/mongodb:conda"],"Layers":["layer.tar"]}]' >manifest.json
	tar -cf ../mongodb.tar --remove-files manifest.json config.json layer.tar
)
