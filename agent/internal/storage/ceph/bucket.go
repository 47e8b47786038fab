package ceph

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// gatewayAdminUser may use the admin API, but not other users' objects.
	gatewayAdminUser = "berth"
	// objectsPerMiB bounds a bucket's index, which empty objects would otherwise fill without using the quota.
	objectsPerMiB = 256
	maxResponse   = 1 << 20
)

// gatewayClient ignores proxies, and keeps no connection.
var gatewayClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

type s3Keys struct {
	Access string `json:"access_key"`
	Secret string `json:"secret_key"`
}

type s3Quota struct {
	Enabled bool
	Size    int64 `json:"max_size"`
}

// s3User is a user of radosgw.
type s3User struct {
	Keys        []s3Keys
	UserQuota   s3Quota `json:"user_quota"`
	BucketQuota s3Quota `json:"bucket_quota"`
}

// s3Bucket is a bucket's statistics.
type s3Bucket struct {
	Name  string `json:"bucket"`
	Usage struct {
		Main struct {
			Size    uint64
			Objects uint64 `json:"num_objects"`
		} `json:"rgw.main"`
	}
}

// s3Error is the code in a gateway's refusal.
type s3Error string

func (e s3Error) Error() string { return "the S3 gateway responded with " + string(e) }

// gateway sends requests to the host's own gateway as one user.
type gateway struct {
	address string
	keys    s3Keys
}

// call sends a request without a body, and decodes a JSON response into result unless that is nil.
func (g gateway) call(ctx context.Context, method, path string, result any, pairs ...string) error {
	query := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		query.Set(pairs[i], pairs[i+1])
	}
	req, err := http.NewRequestWithContext(ctx, method, (&url.URL{Scheme: "http", Host: g.address, Path: path, RawQuery: query.Encode()}).String(), nil)
	if err != nil {
		return err
	}
	req.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	resp, err := gatewayClient.Do(signer.SignV4(*req, g.keys.Access, g.keys.Secret, "", "us-east-1"))
	if err != nil {
		return fmt.Errorf("calling the S3 gateway: %w", errors.Unwrap(err)) // without the URL
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if resp.StatusCode >= http.StatusMultipleChoices {
		var refusal struct{ Code string }
		_, _ = json.Unmarshal(body, &refusal), xml.Unmarshal(body, &refusal) // the admin API sends JSON
		return s3Error(cmp.Or(refusal.Code, resp.Status))
	}
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(body, result)
}

// adminGateway returns the gateway with the keys for its admin API. Ceph generates them, so that they
// are on no command line.
func (h *Host) adminGateway(ctx context.Context) (gateway, error) {
	g := gateway{address: h.gatewayAddress()}
	if g.address == "" {
		return g, problem.New(problem.Unavailable, "", "the host has no S3 gateway")
	}
	if keys := h.gatewayAdmin.Load(); keys != nil {
		return gateway{g.address, *keys}, nil
	}
	var user s3User
	err := holding(ctx, h.building, func() error { // concurrent creations would replace each other's keys
		if h.client().gatewayAdmin(ctx, &user, "user", "info", "--uid", gatewayAdminUser) == nil {
			return nil
		}
		return h.client().gatewayAdmin(ctx, &user, "user", "create", "--uid", gatewayAdminUser, "--display-name", "Berth", "--max-buckets=-1", "--caps", "users=*;buckets=*")
	})
	if err != nil || len(user.Keys) == 0 {
		return g, cmp.Or(err, errors.New("the gateway's administrator has no key"))
	}
	h.gatewayAdmin.Store(&user.Keys[0])
	return gateway{g.address, user.Keys[0]}, nil
}

// serveBucket performs an order. Each bucket has a user in a radosgw tenant of its own, which is named after
// the bucket's ID. Its name therefore conflicts with no other, and its keys open no other.
func (h *Host) serveBucket(ctx context.Context, order *berthv1.BucketOrder) (*berthv1.BucketReport, error) {
	admin, err := h.adminGateway(ctx)
	if err != nil {
		return nil, err
	}
	uid, action := order.GetId()+"$owner", order.GetAction()
	var user s3User
	err = admin.call(ctx, http.MethodGet, "/admin/user", &user, "uid", uid)
	if errors.Is(err, s3Error("NoSuchUser")) {
		if action != berthv1.BucketOrder_create {
			return &berthv1.BucketReport{}, nil
		}
		err = admin.call(ctx, http.MethodPut, "/admin/user", &user, "uid", uid, "display-name", order.GetName(), "max-buckets", "1")
	}
	if err != nil || len(user.Keys) == 0 {
		h.gatewayAdmin.Store(nil) // an administrator may have changed the keys
		return nil, cmp.Or(err, errors.New("the bucket's owner has no key"))
	}
	if action == berthv1.BucketOrder_purge {
		return &berthv1.BucketReport{}, admin.call(ctx, http.MethodDelete, "/admin/user", nil, "uid", uid, "purge-data", "true")
	}
	if version := order.GetKeyVersion(); version > 0 {
		if user.Keys, err = rotateKeys(ctx, admin, uid, user.Keys, version); err != nil {
			return nil, err
		}
	}
	var buckets []s3Bucket
	if err := admin.call(ctx, http.MethodGet, "/admin/bucket", &buckets, "uid", uid, "stats", "true"); err != nil {
		return nil, err
	}
	owner, report := gateway{admin.address, user.Keys[0]}, &berthv1.BucketReport{AccessKey: user.Keys[0].Access, SecretKey: user.Keys[0].Secret}
	for _, b := range buckets {
		report.UsedBytes, report.Objects = report.GetUsedBytes()+b.Usage.Main.Size, report.GetObjects()+b.Usage.Main.Objects
	}
	switch action {
	case berthv1.BucketOrder_inspect:
		return report, checkName(buckets, order.GetName())
	case berthv1.BucketOrder_delete:
		return &berthv1.BucketReport{}, deleteEmpty(ctx, admin, owner, uid, buckets)
	}
	if err := setQuota(ctx, admin, uid, user, order.GetQuotaMib()); err != nil {
		return nil, err
	} else if len(buckets) > 0 {
		return report, checkName(buckets, order.GetName())
	}
	return report, owner.call(ctx, http.MethodPut, "/"+order.GetName(), nil)
}

// rotateKeys leaves a user only the keys of a version, and returns them. The access key follows from the version,
// so a repetition changes nothing. Ceph generates the secret.
func rotateKeys(ctx context.Context, admin gateway, uid string, keys []s3Keys, version uint32) ([]s3Keys, error) {
	access := fmt.Sprintf("%.10X", sha256.Sum256(fmt.Append(nil, uid, "/", version)))
	current := func(k s3Keys) bool { return k.Access == access }
	if !slices.ContainsFunc(keys, current) {
		if err := admin.call(ctx, http.MethodPut, "/admin/user", &keys, "key", "", "uid", uid, "key-type", "s3", "access-key", access, "generate-key", "true"); err != nil {
			return nil, err
		}
	}
	i := slices.IndexFunc(keys, current)
	if i < 0 {
		return nil, errors.New("the S3 gateway has not created the new key")
	}
	for _, k := range keys {
		if current(k) {
			continue
		}
		if err := admin.call(ctx, http.MethodDelete, "/admin/user", nil, "key", "", "uid", uid, "key-type", "s3", "access-key", k.Access); err != nil {
			return nil, err
		}
	}
	return keys[i : i+1], nil
}

// checkName returns a conflict if the owner's bucket has another name. An empty name matches any.
func checkName(buckets []s3Bucket, name string) error {
	if name == "" || len(buckets) == 0 || buckets[0].Name == name {
		return nil
	}
	return problem.New(problem.Conflict, "", "the S3 bucket with this ID is named %.80q", buckets[0].Name).WithRemedy("use that name, or delete that bucket with an S3 client")
}

// setQuota limits the bucket, whose figures are the more recent, and its owner, who could race to create a second one.
func setQuota(ctx context.Context, admin gateway, uid string, user s3User, mib uint64) error {
	for scope, quota := range map[string]s3Quota{"user": user.UserQuota, "bucket": user.BucketQuota} {
		if quota == (s3Quota{true, int64(mib << 20)}) {
			continue
		}
		err := admin.call(ctx, http.MethodPut, "/admin/user", nil, "quota", "", "uid", uid, "quota-type", scope, "enabled", "true",
			"max-size", strconv.FormatUint(mib<<20, 10), "max-objects", strconv.FormatUint(mib*objectsPerMiB, 10))
		if err != nil {
			return err
		}
	}
	return nil
}

// deleteEmpty deletes a user and its buckets. The gateway refuses if they have objects.
func deleteEmpty(ctx context.Context, admin, owner gateway, uid string, buckets []s3Bucket) error {
	for _, b := range buckets {
		if err := owner.call(ctx, http.MethodDelete, "/"+b.Name, nil); errors.Is(err, s3Error("BucketNotEmpty")) {
			return problem.New(problem.Conflict, "", "the bucket has received objects since its deletion was accepted").WithRemedy("delete them with an S3 client")
		} else if err != nil {
			return err
		}
	}
	return admin.call(ctx, http.MethodDelete, "/admin/user", nil, "uid", uid)
}
