package dns01

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/berthd/berth/internal/lib/textenc"
	"github.com/berthd/berth/internal/traffic/traffickind"
)

const (
	// recordTTL is short, because a domain and its wildcard are validated at the same name, one after the other.
	recordTTL = 1
	// clockSkew is the difference between the clocks that a signature tolerates, in seconds.
	clockSkew     = 300
	updateTimeout = 20 * time.Second
)

type tsigKey struct{ name, algorithm, secret string }

// parseKey reads the items of a variable. Its errors repeat none of them.
func parseKey(items map[string]string) (tsigKey, error) {
	item := func(name string) string { return strings.Trim(textenc.TrimBOM(items[name]), " \t\r\n\";") }
	hash := strings.NewReplacer("hmac", "", "-", "", ".", "").Replace(strings.ToLower(item("algorithm")))
	k := tsigKey{dns.CanonicalName(item("name")), "hmac-" + cmp.Or(hash, "sha256") + ".", strings.Join(strings.Fields(item("secret")), "")}
	if _, ok := dns.IsDomainName(k.name); !ok || k.name == "." {
		return k, errors.New(`the item "name" must be the name of the TSIG key`)
	}
	if secret, err := base64.StdEncoding.DecodeString(k.secret); err != nil || len(secret) == 0 {
		return k, errors.New(`the item "secret" must be the TSIG secret in base64`)
	}
	if !slices.Contains([]string{dns.HmacSHA1, dns.HmacSHA224, dns.HmacSHA256, dns.HmacSHA384, dns.HmacSHA512}, k.algorithm) {
		return k, errors.New(`the item "algorithm" must be hmac-sha1, hmac-sha224, hmac-sha256, hmac-sha384 or hmac-sha512`)
	}
	return k, nil
}

// send signs a message, and sends it over TCP.
func (k tsigKey) send(ctx context.Context, server string, m *dns.Msg) (*dns.Msg, error) {
	client := &dns.Client{Net: "tcp", Timeout: updateTimeout, TsigSecret: map[string]string{k.name: k.secret}}
	answer, err := exchange(ctx, client, server, m.SetTsig(k.name, k.algorithm, clockSkew, time.Now().Unix()))
	if answer != nil && answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
		code := answer.Rcode
		if signature := answer.IsTsig(); signature != nil && signature.Error != 0 {
			code = int(signature.Error)
		}
		remedy := map[int]string{dns.RcodeBadSig: "check the key's secret", dns.RcodeBadTime: "check the clocks"}[code]
		return nil, fmt.Errorf("%s responded with %s; %s", server, dns.RcodeToString[code],
			cmp.Or(remedy, "check the key's name and algorithm, and that the server has the zone and lets the key update this name"))
	}
	return answer, err
}

// update asks the server itself for the zone. That query is signed too, because the key may select a view.
func (p Provider) update(ctx context.Context, r Record, add bool) error {
	key, err := parseKey(p.Credentials)
	if err != nil {
		return fmt.Errorf("variable %s: %w", p.Domain.GetCredentials(), err)
	}
	server := traffickind.DNSAddress(p.Domain.GetRfc2136())
	zone, err := findZone(r.Name, func(m *dns.Msg) (*dns.Msg, error) {
		m.RecursionDesired = false
		return key.send(ctx, server, m)
	})
	if err != nil {
		return err
	}
	m := new(dns.Msg).SetUpdate(zone)
	records := []dns.RR{&dns.TXT{Hdr: dns.RR_Header{Name: r.Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: recordTTL}, Txt: []string{r.Value}}}
	if add {
		m.Insert(records)
	} else {
		m.Remove(records)
	}
	_, err = key.send(ctx, server, m)
	return err
}
