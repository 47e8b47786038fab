package cosign

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	_ "crypto/sha256" // crypto.Hash and package digest use only linked algorithms
	_ "crypto/sha512"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/secure-systems-lab/go-securesystemslib/dsse"
)

// Kind is a set of kinds of attachments.
type Kind uint8

// The kinds.
const (
	Signature Kind = 1 << iota
	SBOM
	Vulnerabilities
)

const (
	inTotoType = "application/vnd.in-toto+json"
	// maxSignatures limits the signatures that are read from one envelope.
	maxSignatures = 16
)

// Attachment is a statement about an image. It is unverified until SignedBy reports true.
type Attachment struct {
	Kind Kind
	// Foreign is set if the statement is about another image than the one it is attached to.
	Foreign bool
	// Content is the SBOM or the vulnerability report.
	Content []byte

	subjects   []string // nil for a bare SBOM, which names no image
	message    []byte
	signatures [][]byte
	sums       map[crypto.Hash][]byte // of message
}

// SignedBy reports whether the attachment has a valid signature of an ECDSA, RSA or Ed25519 key.
func (a *Attachment) SignedBy(key crypto.PublicKey) bool {
	return slices.ContainsFunc(a.signatures, func(sig []byte) bool {
		switch key := key.(type) {
		case *ecdsa.PublicKey:
			// For the larger curves, cosign's hash depends on its version and on the key's storage.
			bits := key.Params().BitSize
			return ecdsa.VerifyASN1(key, a.sum(crypto.SHA256), sig) ||
				bits == 384 && ecdsa.VerifyASN1(key, a.sum(crypto.SHA384), sig) || bits == 521 && ecdsa.VerifyASN1(key, a.sum(crypto.SHA512), sig)
		case *rsa.PublicKey:
			sum := a.sum(crypto.SHA256)
			return rsa.VerifyPKCS1v15(key, crypto.SHA256, sum, sig) == nil || rsa.VerifyPSS(key, crypto.SHA256, sum, sig, nil) == nil
		case ed25519.PublicKey:
			return ed25519.Verify(key, a.message, sig) || ed25519.VerifyWithOptions(key, a.sum(crypto.SHA512), sig, &ed25519.Options{Hash: crypto.SHA512}) == nil
		}
		return false
	})
}

func (a *Attachment) sum(hash crypto.Hash) []byte {
	if a.sums == nil {
		a.sums = map[crypto.Hash][]byte{}
	}
	if a.sums[hash] == nil {
		h := hash.New()
		h.Write(a.message)
		a.sums[hash] = h.Sum(nil)
	}
	return a.sums[hash]
}

// format is an encoding of attachments. parse returns nil for malformed data.
type format struct {
	kinds Kind
	parse func(data []byte, layer ocispec.Descriptor) *Attachment
}

// formatOf returns the format of a layer. An unknown format has no kinds.
func formatOf(mediaType string) format {
	switch mediaType {
	case "application/vnd.dev.cosign.simplesigning.v1+json":
		return format{Signature, parseSimpleSigning}
	case "application/vnd.dsse.envelope.v1+json":
		return format{SBOM | Vulnerabilities, parseEnvelope}
	case inTotoType:
		return format{SBOM, func(data []byte, _ ocispec.Descriptor) *Attachment { return parseStatement(data) }}
	case "text/spdx+json", "application/spdx+json", "application/vnd.cyclonedx+json":
		return format{SBOM, func(data []byte, _ ocispec.Descriptor) *Attachment { return &Attachment{Kind: SBOM, Content: data} }}
	}
	if strings.HasPrefix(mediaType, "application/vnd.dev.sigstore.bundle") {
		return format{Signature | SBOM | Vulnerabilities, parseBundle}
	}
	return format{}
}

// kindOf returns the kind of an in-toto predicate type, or 0.
func kindOf(predicateType string) Kind {
	is := func(base string) bool { return predicateType == base || strings.HasPrefix(predicateType, base+"/") }
	switch {
	case predicateType == "https://sigstore.dev/cosign/sign/v1":
		return Signature
	case is("https://spdx.dev/Document"), is("https://cyclonedx.org/bom"), is("https://cyclonedx.org/schema"):
		return SBOM
	case predicateType == "https://cosign.sigstore.dev/attestation/vuln/v1":
		return Vulnerabilities
	}
	return 0
}

// parseSimpleSigning ignores the repository in the payload, as cosign does, so that a signed image
// can be copied to another registry.
func parseSimpleSigning(data []byte, layer ocispec.Descriptor) *Attachment {
	var payload struct {
		Critical struct {
			Type  string
			Image struct {
				Digest string `json:"docker-manifest-digest"`
			}
		}
	}
	sig, err := base64.StdEncoding.DecodeString(layer.Annotations["dev.cosignproject.cosign/signature"])
	if err != nil || json.Unmarshal(data, &payload) != nil || payload.Critical.Type != "cosign container image signature" {
		return nil
	}
	return &Attachment{Kind: Signature, subjects: []string{payload.Critical.Image.Digest}, message: data, signatures: [][]byte{sig}}
}

func parseBundle(data []byte, _ ocispec.Descriptor) *Attachment {
	var bundle struct{ DSSEEnvelope dsse.Envelope }
	if json.Unmarshal(data, &bundle) != nil {
		return nil
	}
	return open(&bundle.DSSEEnvelope)
}

func parseEnvelope(data []byte, _ ocispec.Descriptor) *Attachment {
	var envelope dsse.Envelope
	if json.Unmarshal(data, &envelope) != nil {
		return nil
	}
	return open(&envelope)
}

// open returns the in-toto statement in an envelope, or nil.
func open(envelope *dsse.Envelope) *Attachment {
	payload, err := envelope.DecodeB64Payload()
	if err != nil || envelope.PayloadType != inTotoType {
		return nil
	}
	a := parseStatement(payload)
	if a == nil {
		return nil
	}
	a.message = dsse.PAE(envelope.PayloadType, payload)
	for _, s := range envelope.Signatures[:min(len(envelope.Signatures), maxSignatures)] {
		if sig, err := base64.StdEncoding.DecodeString(s.Sig); err == nil {
			a.signatures = append(a.signatures, sig)
		}
	}
	return a
}

func parseStatement(data []byte) *Attachment {
	var s struct {
		Type          string `json:"_type"`
		Subject       []struct{ Digest map[string]string }
		PredicateType string
		Predicate     json.RawMessage
	}
	if json.Unmarshal(data, &s) != nil || !strings.HasPrefix(s.Type, "https://in-toto.io/Statement/") {
		return nil
	}
	a := &Attachment{Kind: kindOf(s.PredicateType), Content: s.Predicate, subjects: []string{}}
	for _, subject := range s.Subject {
		for algorithm, hex := range subject.Digest {
			a.subjects = append(a.subjects, algorithm+":"+hex)
		}
	}
	// cosign attest --type spdx stores the document as a string.
	if text := ""; len(s.Predicate) > 0 && s.Predicate[0] == '"' && json.Unmarshal(s.Predicate, &text) == nil {
		a.Content = []byte(text)
	}
	return a
}
