package jsongateway

import (
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"

	keelsonv1 "keelson/api/keelson/v1"
)

// registerOperations registers every method of keelson.v1.Operations as POST /keelson/v1/<method>.
func registerOperations(mux *runtime.ServeMux, conn grpc.ClientConnInterface) error {
	service := keelsonv1.File_api_keelson_v1_operations_proto.Services().ByName("Operations")
	methods := service.Methods()
	for i := range methods.Len() {
		m := methods.Get(i)
		t := &route{
			path: "/keelson/v1/" + string(m.Name()), method: "/" + string(service.FullName()) + "/" + string(m.Name()),
			request: m.Input(), response: m.Output(), stream: m.IsStreamingServer(), conn: conn, mux: mux,
		}
		if err := mux.HandlePath(http.MethodPost, t.path, t.serve); err != nil {
			return err
		}
	}
	return nil
}
