// Package traffic implements `berth service`, `berth mesh` and `berth certificate`, and describes load balancers.
package traffic
