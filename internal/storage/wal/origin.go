package wal

import (
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// originField is not used by etcd, which skips unknown fields.
const originField = 16

// AppendOrigin adds to metadata how the log began. The zero Origin adds nothing.
func AppendOrigin(dst []byte, origin base.Origin) ([]byte, error) {
	if origin == (base.Origin{}) {
		return dst, nil
	}
	b, err := json.Marshal(origin)
	if err != nil {
		return nil, fmt.Errorf("wal: encode the origin: %w", err)
	}
	return protowire.AppendBytes(protowire.AppendTag(dst, originField, protowire.BytesType), b), nil
}

// ParseOrigin returns the origin that AppendOrigin added, or the zero Origin if it added none.
func ParseOrigin(metadata []byte) (origin base.Origin, err error) {
	var encoded []byte
	err = wire.EachField(metadata, func(num int, _ uint64, data []byte) {
		if num == originField {
			encoded = data
		}
	})
	if err == nil && len(encoded) > 0 {
		err = json.Unmarshal(encoded, &origin)
	}
	if err != nil {
		return base.Origin{}, fmt.Errorf("wal: %w: %w", errMetadata, err)
	}
	return origin, nil
}
